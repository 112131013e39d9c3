import { readFileSync } from 'node:fs'
import { join } from 'node:path'

const VENDORED_FILE = /(?:^|\/)vendor\/([\w-]+)/
const COMMENT = /(?:^\/\/[^\n]*\n)+|^\/\*.*?\*\//gms

/**
 * The npm packages that a bundled package has forked, ported or copied from, outside a `vendor`
 * folder. No manifest records that, so look at the sources and the README of each new package.
 */
const ORIGINS = new Map([
  ['@chainsafe/as-chacha20poly1305', ['@stablelib/chacha20poly1305']],
  ['@libp2p/utils', ['moving-average', 'p-queue']],
  ['@multiformats/multiaddr', ['ip']],
  ['cborg', ['google-closure-library']],
  ['it-pushable', ['fast-fifo']],
  ['it-queue', ['p-queue']],
  ['protons-runtime', ['protobufjs']],
  ['supports-color', ['has-flag']],
  ['typebox', ['ajv-formats']],
  ['uint8arraylist', ['bl']],
  ['weald', ['debug']]
])

/** The names of the packages whose code a bundled package contains. Their versions are unknown. */
export function originsOf({ name, files }) {
  const vendored = files.flatMap((file) => VENDORED_FILE.exec(file)?.[1] ?? [])
  return [...new Set([...vendored, ...(ORIGINS.get(name) ?? [])])].sort()
}

/** Vendored files have their copyright notices in comments, which esbuild removes. */
export function vendoredNotices({ directory, files }) {
  return files
    .filter((file) => VENDORED_FILE.test(file))
    .flatMap((file) => {
      const text = readFileSync(join(directory, file), 'utf8')
      const notices = text.match(COMMENT)?.filter((comment) => /copyright/i.test(comment)) ?? []
      return notices.map((notice) => `${file}:\n${notice}`)
    })
}
