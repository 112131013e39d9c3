import process from 'node:process'

// Runs the `keymesh` command as a child process that stops when its parent exits or is killed.

// The IPC channel must not keep a finished command alive.
process.channel?.unref()
process.once('disconnect', () => process.kill(process.pid, 'SIGTERM'))
// Tests and benchmarks set MEMBER_PROGRAM to run another build.
const program = process.env.MEMBER_PROGRAM ?? new URL('../bin/keymesh.js', import.meta.url).href
await import(program)
