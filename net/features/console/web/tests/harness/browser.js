// Headless Chromium. Every page is checked for script errors, CSP violations, alerts, cookies and outside requests.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { chromium } from 'playwright-core';
import { TIMEOUT_MS, stopAll } from './cluster.js';

let browser;

function launch() {
  const candidates = process.env.PATH.split(delimiter).map((directory) => join(directory, 'chromium'));
  const executablePath = process.env.CHROMIUM ?? candidates.find(existsSync);
  assert.ok(executablePath, 'install chromium, or set CHROMIUM to the path of a browser');
  return chromium.launch({ executablePath, args: ['--disable-gpu', '--disable-quic'] });
}

export async function shutDown() {
  await (await browser)?.close();
  stopAll();
}

/** With CONSOLE_ASSETS_FROM_DISK=1, the files of `npm run build` replace the embedded ones, which saves a Rust build. */
async function serveAssetsFromDisk(context) {
  const fromDisk = (route) =>
    route.fulfill({ path: join(import.meta.dirname, '../../../assets', route.request().url().split('/').at(-1)) });
  if (process.env.CONSOLE_ASSETS_FROM_DISK) await context.route(/\/console\/(app\.(js|css)|kubernetes\.json)$/, fromDisk);
}

/** Opens a page in a new profile. `test.after` closes it and runs the checks. */
export async function open(test, url, options = {}) {
  browser ??= launch();
  const context = await (await browser).newContext({ viewport: { width: 1280, height: 800 }, locale: 'en-US', ...options });
  context.setDefaultTimeout(TIMEOUT_MS / 2);
  await serveAssetsFromDisk(context);
  const page = await context.newPage();
  const violations = [];
  page.on('pageerror', (error) => violations.push(error.stack));
  page.on('dialog', (dialog) => violations.push(`dialog: ${dialog.message()}`));
  page.on('console', (message) => /Content Security Policy|Trusted/.test(message.text()) && violations.push(message.text()));
  page.on('request', (request) => new URL(request.url()).origin === new URL(url).origin || violations.push(request.url()));
  test.after(async () => {
    const cookies = await context.cookies();
    await context.close();
    assert.deepEqual([...violations, ...cookies], []);
  });
  await page.goto(url);
  return new Console(page);
}

/** What a user does with the page. */
class Console {
  constructor(page) {
    this.page = page;
    this.dialog = page.locator('dialog');
  }

  go(fragment) {
    return this.page.evaluate((hash) => (location.hash = hash), fragment);
  }

  /** Waits until an element contains the text. */
  sees(text, selector = '#app') {
    return this.page.locator(selector).filter({ hasText: text }).first().waitFor();
  }

  text(selector = '#app') {
    return this.page.locator(selector).textContent();
  }

  texts(selector) {
    return this.page.locator(selector).allTextContents();
  }

  button(name, scope = this.page) {
    return scope.getByRole('button', { name, exact: true });
  }

  click(name) {
    return this.button(name).first().click();
  }

  follow(name) {
    return this.page.getByRole('link', { name, exact: true }).last().click();
  }

  row(name) {
    return this.page.getByRole('treeitem').filter({ has: this.page.getByText(name, { exact: true }) });
  }

  field(label) {
    return this.page.locator('form, .probe').getByLabel(label, { exact: true });
  }

  /** Fills in the open dialog and presses one of its buttons. */
  async attempt(action, fields = {}) {
    for (const [label, value] of Object.entries(fields)) {
      await (value.option ? this.field(label).selectOption({ label: value.option }) : this.field(label).fill(value));
    }
    await this.button(action, this.page.locator('form')).click();
  }

  /** As `attempt`, and waits until the form has gone. */
  async submit(action, fields) {
    await this.attempt(action, fields);
    await this.page.locator('form').waitFor({ state: 'detached' });
  }

  logIn(name) {
    return this.submit('Sign in', { 'User name': name, Password: `${name}-password` });
  }

  async download(start) {
    const [download] = await Promise.all([this.page.waitForEvent('download'), start()]);
    return download.path();
  }
}
