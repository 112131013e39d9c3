import type { KeyMesh } from 'keymesh'
import { clientCall } from './callers.ts'

/** After this time a key counts as permanently unavailable. */
const GIVE_UP_MS = 60_000
const VALUE = new Uint8Array(100).fill(0x61)

/** Milliseconds from `since` to the first acknowledged write of `key`, begun from now on. */
export async function firstWrite(
  kv: KeyMesh<Uint8Array>,
  key: string,
  since: number
): Promise<number> {
  const call = clientCall(kv, { keys: [key], value: VALUE, timeoutMs: GIVE_UP_MS })
  while (performance.now() - since < GIVE_UP_MS) {
    // Call number 0 is a put.
    const { code } = await call(0)
    if (code === '') return performance.now() - since
  }
  return GIVE_UP_MS
}
