import process from 'node:process'
import { type GroupIdentity, ProcessGroup } from './process-group.ts'

// This script runs if `keymesh lock KEY -- COMMAND` is killed. It stops COMMAND before the lock
// expires.

const [identity = '', ttlMs] = process.argv.slice(2)
const group = new ProcessGroup(JSON.parse(identity) as GroupIdentity, () => {})
group.signal('SIGTERM')
// Send SIGKILL after a third of the TTL. The lock is still held then, because about two thirds of
// its TTL remained when `keymesh lock` died.
setTimeout(() => group.signal('SIGKILL'), Number(ttlMs) / 3 - performance.now()).unref()
await group.waitForExit()
