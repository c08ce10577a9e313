/** Opens pages in the Chromium that is installed on this machine. */
import { accessSync, constants } from "node:fs";
import { delimiter, join } from "node:path";
import { type Browser, chromium, type Page } from "playwright-core";
import { afterAll, afterEach, beforeAll, beforeEach } from "vitest";
import { eventually } from "../../node/support/waiting.ts";

const NAMES = ["chromium", "chromium-browser", "google-chrome", "google-chrome-stable", "chrome"];
/** The browser must contact nothing but the test's own servers. */
const FLAGS = [
  ...["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking"],
  ...["--disable-component-update", "--disable-sync"],
];
/** Only keeps a failed test from hanging. */
const TIMEOUT_MS = 60_000;

/** An open page and its side effects. */
export interface Tab {
  readonly page: Page;
  /** Every requested URL. */
  readonly requests: string[];
  /** Errors that were thrown or written to the console. */
  readonly errors: string[];
}

/** Returns `RAFT_KV_TEST_CHROMIUM`, or the first Chromium on the `PATH`. */
function findChromium(): string | undefined {
  const { RAFT_KV_TEST_CHROMIUM: named, PATH = "" } = process.env;
  const places = PATH.split(delimiter).flatMap((folder) => NAMES.map((name) => join(folder, name)));
  return (named ? [named] : places).find((path) => {
    try {
      accessSync(path, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** Starts one browser for the file's tests, which are skipped if none is installed. */
export function useChromium(): (url: string, width?: number, height?: number) => Promise<Tab> {
  const executablePath = findChromium();
  let browser: Browser | undefined;
  beforeAll(async () => {
    if (executablePath) browser = await chromium.launch({ executablePath, args: FLAGS });
  });
  beforeEach(({ skip }) => {
    skip(browser === undefined, "no Chromium: install one, or set RAFT_KV_TEST_CHROMIUM");
  });
  afterEach(async () => {
    for (const context of browser?.contexts() ?? []) await context.close();
  });
  afterAll(() => browser?.close());
  return async (url, width = 1366, height = 768) => {
    const page = await browser!.newPage({ viewport: { width, height } });
    const tab: Tab = { page, requests: [], errors: [] };
    page.setDefaultTimeout(TIMEOUT_MS);
    page.on("request", (request) => tab.requests.push(request.url()));
    page.on("pageerror", (error) => tab.errors.push(String(error)));
    page.on("console", (message) => {
      if (message.type() === "error") tab.errors.push(message.text());
    });
    await page.goto(url);
    return tab;
  };
}

/** The text of each visible element that matches. */
export function textsOf(page: Page, selector: string): Promise<string[]> {
  return page.locator(selector).filter({ visible: true }).allInnerTexts();
}

/** Waits until an element is visible and its text matches. */
export function waitForText(page: Page, selector: string, pattern: RegExp): Promise<string> {
  return eventually(`${selector} shows ${pattern}`, async () => {
    const [text] = await textsOf(page, selector);
    return text !== undefined && pattern.test(text) && text;
  });
}

/** By how many pixels the page is wider and taller than its window. */
export function overflowOf(page: Page): Promise<[number, number]> {
  return page.evaluate(`[
    document.documentElement.scrollWidth - innerWidth,
    document.documentElement.scrollHeight - innerHeight,
  ]`);
}

/** Saves a picture of the page, if `RAFT_KV_TEST_SCREENSHOTS` names a folder. */
export async function screenshot(page: Page, name: string): Promise<void> {
  const folder = process.env.RAFT_KV_TEST_SCREENSHOTS;
  if (folder) await page.screenshot({ path: join(folder, `${name}.png`) });
}
