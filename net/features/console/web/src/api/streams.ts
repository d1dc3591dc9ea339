// A browser opens six HTTP/1.1 connections to a member for all of its tabs together, and an open watch occupies one. So only the
// tabs that were used last keep their watch open. The others take short turns, each of which continues where the last one ended.
import { Store } from '../ui/store';

const MAX_STREAMS = 2;
const HOLDERS = 'stream-holders';

const tab = crypto.getRandomValues(new Uint32Array(2)).join('-');
const holders = () => localStorage.getItem(HOLDERS)?.split(' ') ?? [];

export const holdsStream = new Store(false);
addEventListener('storage', () => holdsStream.set(holders().includes(tab)));

export function claimStream() {
  const others = holders().filter((holder) => holder !== tab);
  localStorage.setItem(HOLDERS, [tab, ...others].slice(0, MAX_STREAMS).join(' '));
  holdsStream.set(true);
}
