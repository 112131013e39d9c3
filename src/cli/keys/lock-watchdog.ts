import process from 'node:process'
import { type GroupIdentity, ProcessGroup } from './process-group.ts'

// Runs after `keymesh lock` was killed, and terminates its command before the lock expires.

const [identity = '', ttlMs] = process.argv.slice(2)
const group = new ProcessGroup(JSON.parse(identity) as GroupIdentity, () => {})
group.signal('SIGTERM')
// At least about two thirds of the TTL remained when this process started.
setTimeout(() => group.signal('SIGKILL'), Number(ttlMs) / 3 - performance.now()).unref()
await group.waitForExit()
