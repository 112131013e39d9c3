import { hash64 } from './partitioning.ts'

// A node's log names no key and no value, because operators pass it on to other services.

/** A message names a key or a value in double quotes, which may be cut off, or else in hex. */
const USER_DATA = /"(?:[^"\\\n]|\\.)*"?|\b0x[0-9a-f]+/g

/** For the message of an error that a request has caused. */
export const withoutUserData = (message: string): string => message.replace(USER_DATA, '"…"')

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
