import { createCipheriv, hash } from 'node:crypto'
import { ABSENT, Anomaly } from './model.ts'

const VERSION_BYTES = 4
const COUNTER = Buffer.alloc(16)

/** Derives incompressible values from a seed, so that the model need not store them. */
export class Content {
  readonly #seed: string

  constructor(seed: string) {
    this.#seed = seed
  }

  /** Returns the version, followed by an AES key stream that depends on all arguments. */
  create(name: string, version: number, length: number): Buffer {
    const key = hash('sha256', `${this.#seed} ${name} ${version} ${length}`, 'buffer')
    const bytes = createCipheriv('aes-256-ctr', key, COUNTER).update(Buffer.alloc(length))
    bytes.writeUInt32BE(version)
    return bytes
  }

  /** Returns the version of a value that was read, after checking every byte. */
  stateOf(name: string, value: Uint8Array | undefined): string {
    if (value === undefined) return ABSENT
    const bytes = Buffer.from(value.buffer, value.byteOffset, value.length)
    if (bytes.length > VERSION_BYTES) {
      const version = bytes.readUInt32BE()
      if (bytes.equals(this.create(name, version, bytes.length))) return String(version)
    }
    throw new Anomaly(`${name} has a value of ${bytes.length} bytes that was never written`)
  }
}
