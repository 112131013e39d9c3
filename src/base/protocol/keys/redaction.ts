import { hash64 } from './partitioning.ts'

// A node's log names no key and no value, because operators pass it on to other services.

/** A message names a key or a value in double quotes, which may be cut off, or else in hex. */
const USER_DATA = /"(?:[^"\\\n]|\\.)*"?|\b0x[0-9a-f]+/g

/** For the message of an error that a request has caused. */
export const withoutUserData = (message: string): string => message.replace(USER_DATA, '"…"')

/** A cluster key has 64 hex digits, but may be cut off. Six remain, as of an abbreviated hash. */
const CLUSTER_KEY = /(?<![0-9a-f]|0x)([0-9a-f]{6})[0-9a-f]{42,}/gi
const TOKEN = /km1_[\w-]{40,}/g

/** For a message that quotes its input, which may be a misplaced cluster key or token. */
export const withoutSecrets = (message: string): string =>
  message.replace(TOKEN, 'km1_…').replace(CLUSTER_KEY, '$1…')

const hashOf = (key: Uint8Array): string => hash64(key).toString(16).padStart(16, '0')

/** Log fields that identify a key by its hash. */
export const keyFields = (key: Uint8Array | undefined): Readonly<Record<string, unknown>> =>
  key === undefined ? {} : { keyHash: hashOf(key), keyBytes: key.length }

const LOGGED_KEYS_MAX = 20

/** The same for several keys. */
export const keyListFields = (keys: readonly Uint8Array[]): Readonly<Record<string, unknown>> => ({
  count: keys.length,
  keyHashes: keys.slice(0, LOGGED_KEYS_MAX).map(hashOf).join(' ')
})
