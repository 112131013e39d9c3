import { assert, unreachable } from '../../../base/platform/assert.ts'
import type { Cancel, Timers } from '../../../base/platform/clock.ts'
import { decodeCommand } from '../../../base/protocol/commands/command.ts'
import { withoutUserData } from '../../../base/protocol/keys/redaction.ts'
import type { StoreChunks } from '../../../base/protocol/redis/operations.ts'
import type { Call, Outcome } from '../../../client/redis/call.ts'
import { encodeOutcomes, encodeProgram } from '../../../client/redis/messages.ts'
import type { ByteString } from '../../../client/redis/reply.ts'
import type { Settings } from '../../../client/redis/settings.ts'
import type { EvaluationDeps } from '../evaluation/call-runner.ts'
import { type Changes, NO_CHANGES } from '../evaluation/draft.ts'
import { INTERNAL_ERROR } from '../evaluation/evaluation.ts'
import { ABSENT_KEY, FETCHED_ROWS, type FetchedKey } from '../evaluation/fetched-rows.ts'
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

/** The fields of a job that come from its rows and from the node. */
type DerivedField = 'program' | 'time' | 'applied' | 'spaceProblems' | keyof LongCallDeps

export interface LongCall extends Omit<Job, DerivedField> {
  readonly call: Call
  readonly settings: Settings
  readonly rows: AsyncRows
}

export interface LongResult
  extends Pick<JobResult, 'outcome' | 'isWaiting' | 'omitsReads' | 'replacedBytes'> {
  /** With `chunked`, the lists of keys are empty. */
  readonly changes: Omit<Changes, 'readBytes'> & { readonly chunked?: StoreChunks }
}

export const withoutChanges = (outcome: Outcome): LongResult => ({
  outcome: encodeOutcomes([[outcome]]),
  isWaiting: false,
  omitsReads: false,
  replacedBytes: 0,
  changes: NO_CHANGES
})

/**
 * Evaluates a call in a worker, and supplies its rows in between the node's other work. `done` gets
 * undefined if the rows could not be supplied. Only the call's work and CPU time are limited,
 * because a limit on the elapsed time would make it fail whenever the machine is busy.
 */
export function evaluateLong(
  deps: LongCallDeps,
  long: LongCall,
  done: (result: LongResult | undefined) => void
): Cancel {
  const { timers, slices } = deps
  let hasEnded = false
  const later = (run: () => void): void => timers.soon(() => slices.run(() => hasEnded || run()))
  const end = (): void => {
    hasEnded = true
    stopJob()
  }
  const finish = (result: LongResult | undefined): void => {
    if (hasEnded) return
    end()
    done(result)
  }
  const log = (reason: string): void => {
    const command = deps.commands.find(long.call.commands[0]?.[0])?.spec.name
    deps.logger.log('error', 'redis command failed', { command, reason: withoutUserData(reason) })
  }
  const stopJob = deps.workers.run(jobOf(deps, long), {
    onQuestion: (question, reply) => {
      const onAnswer = (answer: Answer | undefined): void => {
        if (answer === undefined) finish(undefined)
        else if (!hasEnded) reply(answer)
      }
      later(() => answer(deps, long, question, onAnswer))
    },
    onResult: (result) => {
      if (result.problem !== undefined) log(result.problem)
      later(() => finish({ ...result, changes: changesOf(result) }))
    },
    onError: (reason) => {
      log(reason)
      later(() => finish(withoutChanges(INTERNAL_ERROR)))
    }
  })
  return end
}

function jobOf(deps: LongCallDeps, { call, settings, rows, ...fields }: LongCall): Job {
  return {
    ...fields,
    program: encodeProgram({ settings, runs: [[call]] }),
    time: rows.time,
    applied: rows.applied,
    replyBytesMax: deps.replyBytesMax,
    scriptMsMax: deps.scriptMsMax,
    clockOffsetMs: deps.clockOffsetMs(),
    spaceProblems: deps.isDiskLow()
      ? Array.from({ length: fields.partitions + 1 }, (_, group) => deps.spaceProblem(group))
      : undefined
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
        done({ rows: FETCHED_ROWS.encode({ ...none, keys }), obstacles })
      })
      return
    case 'pages':
      rows.loadPages(question.storedKey, question.pages, (pages) =>
        done(pages && { rows: FETCHED_ROWS.encode({ ...none, pages }) })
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
  if (operation.type === 'store-chunks')
    return { ...NO_CHANGES, chunked: operation, bytes: changeBytes }
  assert(operation.type === 'store-batch', 'a worker returns its changes as a batch')
  const { reads, writes, revisions } = operation
  const written = writes.map(({ key }, at) => ({ key, revision: revisions[at] as number }))
  return { reads, writes, written, bytes: changeBytes }
}
