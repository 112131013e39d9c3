import process from 'node:process'
import { type Browser, chromium } from 'playwright-core'

export const CHROMIUM = process.env.CHROMIUM ?? '/usr/bin/chromium'

/** Resolves to 127.0.0.1 in the browser, as the name of a site does after DNS rebinding. */
export const FOREIGN_HOST = 'other.test'

/** Starts a browser that can reach only this machine. */
export function launchChromium(): Promise<Browser> {
  const hosts = `MAP ${FOREIGN_HOST} 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1`
  return chromium.launch({
    executablePath: CHROMIUM,
    args: [
      '--disable-background-networking',
      '--no-proxy-server',
      `--host-resolver-rules=${hosts}`,
      '--disable-gpu',
      '--font-render-hinting=none'
    ]
  })
}
