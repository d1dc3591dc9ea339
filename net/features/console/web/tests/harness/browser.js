// Headless Chromium, or Firefox with CONSOLE_BROWSER=firefox.
// Every page is checked for script errors, CSP violations, alerts, cookies and outside requests.
import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { chromium, firefox } from 'playwright-core';
import { TIMEOUT_MS, stopAll, until } from './cluster.js';

let browser;

function locate(program, variable) {
  const candidates = process.env.PATH.split(delimiter).map((directory) => join(directory, program));
  const path = process.env[variable] ?? candidates.find(existsSync);
  assert.ok(path, `install ${program}, or set ${variable} to the path of a browser`);
  return path;
}

export const launchChromium = (...flags) =>
  chromium.launch({ executablePath: locate('chromium', 'CHROMIUM'), args: ['--disable-gpu', '--disable-quic', ...flags] });

function launch() {
  // This channel drives an unmodified Firefox, over WebDriver BiDi.
  if (process.env.CONSOLE_BROWSER === 'firefox')
    return firefox.launch({ channel: 'moz-firefox', executablePath: locate('firefox-esr', 'FIREFOX') });
  return launchChromium();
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
  const violations = [];
  context.on('page', (page) => {
    page.on('pageerror', (error) => violations.push(error.stack));
    page.on('dialog', (dialog) => violations.push(`dialog: ${dialog.message()}`));
    page.on('console', (message) => /Content Security Policy|Trusted/.test(message.text()) && violations.push(message.text()));
    page.on('request', (request) => new URL(request.url()).origin === new URL(url).origin || violations.push(request.url()));
  });
  const page = await context.newPage();
  test.after(async () => {
    const cookies = await context.cookies();
    await context.close();
    assert.deepEqual([...violations, ...cookies], []);
  });
  await page.goto(url);
  return new Console(page);
}

/** Holds back one request to a method, after letting `skipped` pass. Returns a function that waits for its route. */
export async function holdNext(ui, method, skipped = 0) {
  let held;
  await ui.page.route(`**/api/v3/${method}`, (route) => (skipped-- === 0 ? void (held = route) : route.fallback()));
  return () => until(() => held);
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

  takeToast(action) {
    return this.button(action, this.page.locator('.toast')).click();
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

  /** Ticks the box that a changed action waits for. */
  review() {
    return this.page.locator('dialog footer').getByRole('checkbox').check();
  }

  /** The second click of a double click that began on something else. */
  async secondClick(action) {
    const { x, y } = await this.button(action, this.dialog).boundingBox();
    await this.page.mouse.move(x + 20, y + 10);
    await this.page.mouse.down({ clickCount: 2 });
    await this.page.mouse.up({ clickCount: 2 });
  }

  /** Repeats each click and key press that could have led to this action, and checks that it has not started. */
  async repeatEverything(action) {
    await this.button(action, this.dialog).click({ force: true });
    for (const key of ['Enter', 'Control+Enter']) await this.page.keyboard.press(key);
    assert.ok(await this.button(action, this.dialog).isDisabled());
    assert.ok(await this.button('Cancel').isVisible());
  }

  choose(content) {
    return this.page.locator('#file').setInputFiles({ name: 'keys.jsonl', mimeType: 'text/plain', buffer: Buffer.from(content) });
  }

  /** Whether an element can be seen without scrolling. */
  async isOnScreen(locator) {
    const isOnTop = (element) => {
      const { x, y, height } = element.getBoundingClientRect();
      return element.contains(document.elementFromPoint(x + 5, y + height / 2));
    };
    return (await locator.count()) > 0 && locator.first().evaluate(isOnTop);
  }

  sessionStorage() {
    return this.page.evaluate(() => ({ ...sessionStorage }));
  }

  /** Opens another tab in the same profile. A duplicated or restored tab starts with a copy of a session storage. */
  async newTab(url, storage = {}) {
    const page = await this.page.context().newPage();
    await page.addInitScript((copy) => Object.assign(sessionStorage, copy), storage);
    await page.goto(url);
    return new Console(page);
  }

  async duplicate(fragment) {
    return this.newTab(new URL(fragment, this.page.url()).href, await this.sessionStorage());
  }

  logIn(name) {
    return this.submit('Sign in', { 'User name': name, Password: `${name}-password` });
  }

  async download(start) {
    const [download] = await Promise.all([this.page.waitForEvent('download'), start()]);
    return download.path();
  }
}
