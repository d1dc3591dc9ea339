// Translations. The English text is the key, so the type checker rejects a text that has no translation.
import { Store } from '../ui/store';
import { chinese } from './chinese';

export type Text = keyof typeof chinese;
export type Language = 'en' | 'zh-CN';

const preferred = localStorage.getItem('language') ?? navigator.language;
export const language = new Store<Language>(preferred.startsWith('zh') ? 'zh-CN' : 'en');

export function toggleLanguage() {
  language.set(language.value === 'en' ? 'zh-CN' : 'en');
  localStorage.setItem('language', language.value);
}

type Values = Record<string, string | number>;

export const fill = (template: string, values: Values) => template.replace(/\{(\w+)\}/g, (_, name: string) => `${values[name]}`);

export const t = (text: Text, values: Values = {}) => fill(language.value === 'en' ? text : chinese[text], values);
