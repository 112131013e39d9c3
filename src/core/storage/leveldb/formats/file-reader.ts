import fs from 'node:fs'
import type { ReadFile } from './file-formats.ts'

/** Lets `use` read parts of a file, which is opened at the first read. */
export function withFileReader(name: string, use: (read: ReadFile) => void): void {
  let file: number | undefined
  try {
    use((start, end) => {
      file ??= fs.openSync(name, 'r')
      const bytes = new Uint8Array(end - start)
      return bytes.subarray(0, fs.readSync(file, bytes, 0, bytes.length, start))
    })
  } finally {
    if (file !== undefined) fs.closeSync(file)
  }
}
