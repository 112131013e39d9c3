import { assert, unreachable } from '../../../base/platform/assert.ts'
import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import { decodeCommand } from '../../../base/protocol/command.ts'
import type { Call, Outcome } from '../../../client/redis/call.ts'
import { encodeOutcomes, encodeProgram } from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { Settings } from '../../../client/redis/settings.ts'
import type { EvaluationDeps } from '../evaluation/call-runner.ts'
import { type Changes, NO_CHANGES } from '../evaluation/draft.ts'
import { INTERNAL_ERROR } from '../evaluation/evaluation.ts'
import { ABSENT_KEY, encodeFetchedRows, type FetchedKey } from '../evaluation/fetched-rows.ts'
import type { Answer, Job, JobResult, Question, Workers } from './job.ts'

export interface LongCallDeps extends EvaluationDeps {
  readonly workers: Workers
  /** These timers stop with the node. */
  readonly timers: Timers
}

/**
 * The rows for a long call. `done` gets at least the first item, or undefined if the call cannot
 * continue, for example because a key has changed.
 */
export interface AsyncRows {
  readonly time: number
  readonly applied: number
  loadKeys(
    storedKeys: readonly ByteString[],
    done: (keys: readonly (FetchedKey | Outcome)[] | undefined) => void
  ): void
  loadPages(
    storedKey: ByteString,
    pages: readonly number[],
    done: (pages: readonly (Uint8Array | undefined)[] | undefined) => void
  ): void
}

export interface LongCall
  extends Pick<
    Job,
    'partitions' | 'seed' | 'lastUs' | 'roomBytes' | 'readsMax' | 'withLookups' | 'isResp3'
  > {
  readonly call: Call
  readonly settings: Settings
  readonly rows: AsyncRows
}

export interface LongResult extends Pick<JobResult, 'outcome' | 'isWaiting' | 'omitsReads'> {
  readonly changes: Omit<Changes, 'readBytes'>
}

const FAILED: LongResult = {
  outcome: encodeOutcomes([[INTERNAL_ERROR]]),
  isWaiting: false,
  omitsReads: false,
  changes: NO_CHANGES
}

/**
 * Evaluates a call in a worker, and supplies its rows in between the node's other work. `done` gets
 * undefined if the rows could not be supplied.
 */
export function evaluateLong(
  deps: LongCallDeps,
  long: LongCall,
  done: (result: LongResult | undefined) => void
): Cancel {
  const { call, settings, rows, ...fields } = long
  const { replyBytesMax, scriptMsMax, timers, slices } = deps
  const program = encodeProgram({ settings, runs: [[call]] })
  const job = { ...fields, program, time: rows.time, applied: rows.applied }
  let isCancelled = false
  const later = (run: () => void): void => timers.soon(() => slices.run(() => isCancelled || run()))
  const log = (reason: string): void => {
    const command = deps.commands.find(call.commands[0]?.[0])?.spec.name
    deps.logger.log('error', 'redis command failed', { command, reason })
  }
  const stopJob = deps.workers.run(
    { ...job, replyBytesMax, scriptMsMax, clusterVersion: deps.clusterVersion() },
    {
      onQuestion: (question, reply) => {
        const onAnswer = (answer: Answer | undefined): void => {
          if (isCancelled) return
          if (answer !== undefined) return reply(answer)
          stopJob()
          done(undefined)
        }
        later(() => answer(deps, long, question, onAnswer))
      },
      onResult: (result) => {
        if (result.problem !== undefined) log(result.problem)
        later(() => done({ ...result, changes: changesOf(result) }))
      },
      onError: (reason) => {
        log(reason)
        later(() => done(FAILED))
      }
    }
  )
  return () => {
    isCancelled = true
    stopJob()
  }
}

function answer(
  deps: LongCallDeps,
  { call, rows }: LongCall,
  question: Question,
  done: (answer: Answer | undefined) => void
): void {
  const none = { time: 0, applied: 0, keys: [], pages: [] }
  switch (question.type) {
    case 'keys':
      rows.loadKeys(question.storedKeys, (loaded) => {
        if (loaded === undefined) return done(undefined)
        const keys = loaded.map((key) => ('type' in key ? ABSENT_KEY : key))
        const obstacles = loaded.map((key) => ('type' in key ? key : undefined))
        done({ rows: encodeFetchedRows({ ...none, keys }), obstacles })
      })
      return
    case 'pages':
      rows.loadPages(question.storedKey, question.pages, (pages) =>
        done(pages && { rows: encodeFetchedRows({ ...none, pages }) })
      )
      return
    case 'denials':
      done({ texts: question.checks.map((check) => deps.denial(call.principal, ...check)) })
      return
    case 'catalog':
      done({ texts: [deps.catalog.get(question.name, deps.clock.monotonic())] })
      return
    default:
      unreachable(question)
  }
}

function changesOf({ changes, changeBytes }: JobResult): LongResult['changes'] {
  const { operation } = decodeCommand(changes)
  assert(operation.type === 'store-batch', 'a worker returns its changes as a batch')
  const { reads, writes, revisions } = operation
  const written = writes.map(({ key }, at) => ({ key, revision: revisions[at] as number }))
  return { reads, writes, written, bytes: changeBytes }
}
