import { createCipheriv, randomBytes } from 'node:crypto'

export const MB = 1_000_000
const ZEROS = Buffer.alloc(256 * 1024)

/** Yields bytes that LevelDB cannot compress. A cipher produces them with little CPU time. */
export function* randomContent(size: number): Generator<Buffer> {
  const cipher = createCipheriv('aes-128-ctr', randomBytes(16), randomBytes(16))
  for (let left = size; left > 0; left -= ZEROS.length) yield cipher.update(ZEROS.subarray(0, left))
}
