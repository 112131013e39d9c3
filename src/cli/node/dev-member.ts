import { once } from 'node:events'
import process from 'node:process'

// Entry point of the additional nodes of `keymesh dev`. Runs `keymesh start`, and stops when the
// parent process exits for any reason.

process.once('disconnect', () => process.kill(process.pid, 'SIGTERM'))
// Wait for the parent's message that node 1 has locked the data directory.
await once(process, 'message')
// The IPC channel must not keep the process alive.
process.channel?.unref()
const program = new URL('../../../bin/keymesh.js', import.meta.url).href
await import(program)
