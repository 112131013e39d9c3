import { createRequire } from 'node:module'
import process from 'node:process'
import type * as Level from 'classic-level'

// Runs the `keymesh` command SMALL_BUFFERS_PROGRAM with the smallest write buffer and table files
// that LevelDB accepts. Tens of megabytes then cause as many compactions as hundreds otherwise do.

const SIZES = { writeBufferSize: 64 * 1024, maxFileSize: 1024 * 1024 }

interface Opening {
  _open(options: object): Promise<void>
}

const program = process.env.SMALL_BUFFERS_PROGRAM ?? ''
const { ClassicLevel } = createRequire(program)('classic-level') as typeof Level
const prototype = ClassicLevel.prototype as unknown as Opening
const open = prototype._open
prototype._open = function (options) {
  // cluster.ts looks for this line.
  console.error('LevelDB has small buffers')
  return open.call(this, { ...options, ...SIZES })
}
await import(program)
