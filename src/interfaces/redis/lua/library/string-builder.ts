import { checkStringLength, execution } from '../execution.ts'

const ESCAPE_CHUNK_BYTES = 16_384
/** Joining the parts in groups leaves far fewer objects than appending each one. */
const PARTS_PER_JOIN = 1_024

/** Builds a string, enforcing the running script's limits on time, memory and string length. */
export class StringBuilder {
  length = 0
  #joined = ''
  #parts: string[] = []

  get text(): string {
    return this.#joined + this.#parts.join('')
  }

  add(part: string): void {
    this.length += part.length
    checkStringLength(this.length)
    execution.chargeBytes(part.length)
    if (this.#parts.push(part) < PARTS_PER_JOIN) return
    this.#joined = this.text
    this.#parts = []
  }

  /** Adds `text` in double quotes. It is escaped in chunks, so that the work can be interrupted. */
  addQuoted(text: string, special: RegExp, replace: (character: string) => string): void {
    this.add('"')
    for (let at = 0; at < text.length; at += ESCAPE_CHUNK_BYTES) {
      this.add(text.slice(at, at + ESCAPE_CHUNK_BYTES).replace(special, replace))
    }
    this.add('"')
  }
}
