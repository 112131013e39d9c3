import { once } from 'node:events'
import process from 'node:process'

// A further node of `keymesh dev`: the command itself, which also stops when the process that
// started it is gone, however that ended.

process.once('disconnect', () => process.kill(process.pid, 'SIGTERM'))
// It loads while the first node starts, and touches no data before that one has its own.
const startMessage = once(process, 'message')
await import('./start.ts')
await startMessage
// The channel alone must not keep a command alive that has nothing left to do.
process.channel?.unref()
const program = new URL('../../../bin/keymesh.js', import.meta.url).href
await import(program)
