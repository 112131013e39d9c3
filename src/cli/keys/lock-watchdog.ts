import process from 'node:process'
import { findGroup, type GroupIdentity, ProcessGroup } from './process-group.ts'

// This script runs if `keymesh lock KEY -- COMMAND` is killed. It stops COMMAND before the lock
// expires.

const [ttlMs, envEntry = '', reported] = process.argv.slice(2)
// Nothing was reported if `keymesh lock` died while it was starting COMMAND.
const identity = reported ? (JSON.parse(reported) as GroupIdentity) : findGroup(envEntry)
if (identity === undefined) process.exit()
const group = new ProcessGroup(identity, () => {})
group.signal('SIGTERM')
// Send SIGKILL after a third of the TTL. The lock is still held then, because about two thirds of
// its TTL remained when `keymesh lock` died.
setTimeout(() => group.signal('SIGKILL'), Number(ttlMs) / 3 - performance.now()).unref()
await group.waitForExit()
