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

/** The names of the write-ahead logs from the number `first` on, oldest first. */
export function writeAheadLogs(directory: string, first: number): readonly string[] {
  const later = fs
    .readdirSync(directory)
    .map((name) => Number(/^(\d+)\.log$/.exec(name)?.[1] ?? 0))
    .filter((number) => number > first)
    .sort((a, b) => a - b)
  return [first, ...later].map((number) => fileName(number, 'log'))
}
