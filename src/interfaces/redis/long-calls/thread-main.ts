import { parentPort, receiveMessageOnPort, workerData } from 'node:worker_threads'
import { measureThread } from '../../../base/platform/process-usage.ts'
import { realClock, systemRandom } from '../../../base/platform/system.ts'
import { loadHash } from '../../../base/protocol/keys/partitioning.ts'
import { ELSEWHERE } from '../../../client/redis/call.ts'
import { interrupt } from '../evaluation/call-runner.ts'
import { CommandTable } from '../evaluation/commands.ts'
import { Interruption } from '../evaluation/context.ts'
import { scriptCommands } from '../scripting/commands.ts'
import { evaluateJob } from './evaluate-job.ts'
import type { Answer, Job, JobResult, Question } from './job.ts'
import type { ThreadData, ThreadMessage } from './threads.ts'

// The program of the threads of threads.ts.

const { answers, signal } = workerData as ThreadData
const deps = {
  clock: realClock,
  random: systemRandom(),
  measure: measureThread,
  commands: new CommandTable(scriptCommands(measureThread))
}

function post(message: ThreadMessage, transferred: ArrayBuffer[] = []): void {
  parentPort?.postMessage(message, transferred)
}

function ask(question: Question): Answer {
  Atomics.store(signal, 0, 0)
  post({ question })
  // The notification for the previous answer can arrive late.
  while (Atomics.load(signal, 0) === 0) Atomics.wait(signal, 0, 0)
  return receiveMessageOnPort(answers)?.message ?? interrupt(ELSEWHERE)
}

/** A large outcome has a buffer of its own, which need not be copied. */
function transferable({ outcome }: JobResult): ArrayBuffer[] {
  return outcome.length === outcome.buffer.byteLength ? [outcome.buffer as ArrayBuffer] : []
}

function runJob(job: Job): void {
  try {
    const result = evaluateJob(job, ask, deps)
    post({ result }, transferable(result))
  } catch (error) {
    if (!(error instanceof Interruption)) throw error
    post({})
  }
}

// The embedded form of this program is no module, so it cannot use `await`.
void loadHash().then(() => parentPort?.on('message', runJob))
