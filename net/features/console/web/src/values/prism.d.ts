// Prism's core without the languages and plugins of its main entry point.
declare module 'prismjs/components/prism-core' {
  export { default } from 'prismjs';
}
