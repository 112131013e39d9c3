import axe from 'axe-core'
import type { Browser, Locator, Page } from 'playwright-core'
import { afterAll, beforeAll, expect, onTestFinished } from 'vitest'
import { launchChromium } from '../../support/processes/chromium.ts'
import { READY_MS_MAX } from '../../support/processes/harness.ts'

const DESKTOP = { width: 1440, height: 900 }
const PHONE = { width: 360, height: 740 }

/** Returns a function that opens a page. A script error or a policy violation fails the test. */
export function useBrowser(): (url: string) => Promise<Page> {
  let browser: Browser
  beforeAll(async () => {
    browser = await launchChromium()
  })
  afterAll(() => browser.close())
  return async (url) => {
    const page = await browser.newPage({
      viewport: DESKTOP,
      reducedMotion: 'reduce',
      ignoreHTTPSErrors: true
    })
    const errors: string[] = []
    page.setDefaultTimeout(READY_MS_MAX)
    page.on('pageerror', ({ message }) => errors.push(message))
    page.on('console', (message) => {
      // A failover may try a node that joined after the policy was sent.
      if (/^(?!.*(whoami|\/ui\/')).*Content Security Policy/.test(message.text()))
        errors.push(message.text())
    })
    onTestFinished(async () => {
      await page.close()
      expect(errors).toEqual([])
    })
    await page.goto(url)
    return page
  }
}

type Scope = Page | Locator

export const button = (scope: Scope, name: string | RegExp) =>
  scope.getByRole('button', { name, exact: true })
export const link = (scope: Scope, name: string | RegExp) =>
  scope.getByRole('link', { name, exact: true })
export const region = (scope: Scope, name: string) =>
  scope.getByRole('region', { name, exact: true })
export const field = (scope: Scope, name: string) =>
  scope.getByRole('textbox', { name, exact: true })

export const textOf = async (locator: Locator) => (await locator.allInnerTexts()).join(' ')

export async function expectText(locator: Locator, text: string | RegExp): Promise<void> {
  const read = async () => (await textOf(locator)).replace(/\s+/g, ' ')
  await expect.poll(read, { timeout: READY_MS_MAX, interval: 200 }).toMatch(text)
}

/** Runs axe on a dark phone and a light desktop. The page must not scroll sideways on either. */
export async function expectAccessible(page: Page): Promise<void> {
  if (await page.evaluate('window.axe === undefined')) await page.evaluate(axe.source)
  for (const [size, colorScheme] of [
    [PHONE, 'dark'],
    [DESKTOP, 'light']
  ] as const) {
    await page.setViewportSize(size)
    await page.emulateMedia({ colorScheme })
    // Live data can replace an element while axe examines it, so wait for an undisturbed run.
    await expect.poll(() => violationsOf(page), { timeout: READY_MS_MAX }).toEqual([])
    expect(await page.evaluate('document.documentElement.scrollWidth')).toBe(size.width)
  }
}

async function violationsOf(page: Page): Promise<string[]> {
  const run = "axe.run({ resultTypes: ['violations'] }).then(({ violations }) => violations)"
  const violations = await page.evaluate<axe.Result[]>(run)
  return violations.flatMap(({ id, nodes }) => nodes.map(({ html }) => `${id}: ${html}`))
}
