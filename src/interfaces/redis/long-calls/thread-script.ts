import { existsSync } from 'node:fs'

/**
 * The file that the threads run. In the library, scripts/embedded-files.js replaces this module
 * with one that returns the code itself.
 */
export function threadScript(): URL | string {
  const built = new URL('thread-main.js', import.meta.url)
  return existsSync(built) ? built : new URL('thread-main.ts', import.meta.url)
}
