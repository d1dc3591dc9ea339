// Each view has a URL of the form #/view?name=value. Values are percent-encoded bytes, so that any key has a link.
import { type Bytes, hexByte } from '../values/bytes';
import { Store } from './store';

export type Params = Record<string, Bytes | undefined>;

export interface Route {
  view: string;
  params: Params;
}

function parse(): Route {
  const [, view = '', query = ''] = /^#\/(\w*)\??(.*)$/.exec(location.hash) ?? [];
  const decode = (text: string) => text.replace(/%([0-9a-f]{2})/gi, (_, hex: string) => String.fromCharCode(parseInt(hex, 16)));
  const pairs = [...query.matchAll(/(\w+)=([^&]*)/g)].map(([, name = '', value = '']) => [name, decode(value)] as const);
  return { view: view || 'keys', params: Object.fromEntries(pairs) };
}

export const route = new Store(parse());
addEventListener('hashchange', () => route.set(parse()));

export function link(view: string, params: Params = {}): string {
  const encode = (bytes: Bytes) => bytes.replace(/[^\w/.:~-]/g, (byte) => `%${hexByte(byte)}`);
  const pairs = Object.entries(params).flatMap(([name, value]) => (value ? [`${name}=${encode(value)}`] : []));
  return `#/${view}${pairs.length ? '?' : ''}${pairs.join('&')}`;
}

export function navigate(href: string, replace = false) {
  history[replace ? 'replaceState' : 'pushState'](null, '', href);
  route.set(parse());
}
