import { existsSync, readFileSync, renameSync } from 'node:fs'
import process from 'node:process'
import { main } from '../../../src/cli/main.ts'
import { Raft } from '../../../src/core/raft/raft.ts'
import { isAtStep, type KillOrder } from './move-steps.ts'

// Runs the `keymesh` command from its sources, because the bundle hides Raft. While the file
// KILL_ORDER exists, the first leader that reaches its step kills the processes that it lists. Most
// steps last too short a time for a test to hit them from outside.

const file = process.env.KILL_ORDER ?? ''
const { ready } = Raft.prototype

function killIfOrdered(isAt: (step: KillOrder['step']) => boolean): void {
  try {
    const { step, pids } = JSON.parse(readFileSync(file, 'utf8')) as KillOrder
    if (!isAt(step)) return
    // Only one node can succeed in this.
    renameSync(file, `${file}.done`)
    for (const pid of pids) if (pid !== process.pid) process.kill(pid, 'SIGKILL')
    if (pids.includes(process.pid)) process.kill(process.pid, 'SIGKILL')
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error
  }
}

Raft.prototype.ready = function (this: Raft) {
  const output = ready.call(this)
  if (output !== undefined && this.isLeader && existsSync(file))
    killIfOrdered((step) => isAtStep(step, this, output))
  return output
}
await main()
