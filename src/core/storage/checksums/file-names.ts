import fs from 'node:fs'
import path from 'node:path'

/** The name prefix of the hard links that keep table files readable until they are verified. */
export const LINK_PREFIX = 'unverified-'

export const fileName = (number: number, extension: 'ldb' | 'log'): string =>
  `${String(number).padStart(6, '0')}.${extension}`

/** The name of the manifest in use. LevelDB starts a new one whenever the store is opened. */
export function currentManifest(directory: string): string {
  return fs.readFileSync(path.join(directory, 'CURRENT'), 'latin1').trim()
}
