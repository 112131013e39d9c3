import { readFile } from 'node:fs/promises'

/** In the library, scripts/embedded-files.js replaces this module with one that has the files. */
export function readAsset(name: string): Promise<Buffer> {
  return readFile(new URL(`../../../../dist/console/${name}`, import.meta.url))
}
