import { errorMessage } from '../../base/platform/errors.ts'
import { errorOf, failure } from '../../base/protocol/errors.ts'
import { dateOfMoment, dateOfStamp } from '../../base/protocol/history/dates.ts'
import type { Stamp } from '../../base/protocol/history/stamp.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { Undo, type WindowSummary } from '../../layers/backup/undo/undo.ts'
import { quoteKey } from '../../layers/loading/selection.ts'
import { InvalidOptions } from '../../node/options.ts'
import { confirmChanges, DECLINED } from '../confirm.ts'
import { incomplete } from '../incomplete.ts'
import { NO_PREFIX } from '../input.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { LISTED_DEFAULT } from './change-summary.ts'
import { stampOf } from './moment.ts'
import { readChoice } from './names.ts'
import { repeatUndoCommand } from './restore-commands.ts'
import { type Target, withTarget } from './target.ts'
import { UndoReport } from './undo-report.ts'

interface Job extends Invocation {
  readonly target: Target
  readonly since: Stamp
  readonly until: Stamp
  readonly prefix: Uint8Array
  readonly isDryRun: boolean
  readonly splitsTransactions: boolean
}

const PERMISSIONS =
  'an undo needs to read all keys, and to write the selection or the store of its table. Nothing ' +
  'was changed'

/** `keymesh undo`. */
export async function undo(invocation: Invocation): Promise<CommandResult> {
  const { values } = invocation
  if (!values.has('since'))
    throw new InvalidOptions('--since is required; give the time at which the mistake began')
  const prefix = readChoice(values, { prefix: NO_PREFIX }).selection.from
  const isDryRun = values.get('dryRun') === true
  return await withTarget(invocation, async (target) => {
    const since = await stampOf(target, String(values.get('since')), '--since')
    const until = await stampOf(target, String(values.get('until') ?? 'now'), '--until')
    if (until < since) throw new InvalidOptions('--until is earlier than --since')
    const splitsTransactions = values.get('splitTransactions') === true
    const request = { since, until, prefix, isDryRun, splitsTransactions }
    return await run({ ...invocation, ...request, target }, new Undo({ ...target, ...request }))
  })
}

async function run(job: Job, undoing: Undo): Promise<CommandResult> {
  const { target, values, connection, signal, isDryRun } = job
  const { map } = target
  const summary = await withProgress({ label: 'reading the history', ...connection }, (progress) =>
    undoing.open((fraction) => {
      progress.fraction = fraction
    })
  )
  if (summary.sourceTime !== undefined) printMessage(describeLag(summary.sourceTime))
  if (summary.writes === 0) throw nothingWritten(job)
  const cursorOf = (stamp: Stamp): string => formatMomentCursor(map, stamp)
  const command = repeatUndoCommand(values, cursorOf(job.since), cursorOf(job.until))
  const window = { since: isoOf(job, job.since), until: isoOf(job, job.until), command }
  if (!isDryRun && !(await isConfirmed(job, summary)))
    return { ...DECLINED, json: () => ({ ...window, dryRun: false, reverted: 0 }) }
  const advice = `finish it with "${command}"`
  if (!isDryRun) printMessage(`if the undo is interrupted, ${advice}`)
  const limit = (values.get('limit') as number | undefined) ?? LISTED_DEFAULT
  const timeOf = (stamp: Stamp): string => new Date(dateOfStamp(map, stamp)).toISOString()
  const report = new UndoReport(limit, timeOf, job.splitsTransactions)
  await withProgress({ label: isDryRun ? 'checking' : 'reverting', ...connection }, (progress) =>
    undoing.run((transaction) => {
      report.add(transaction)
      progress.keys += transaction.changes.length
      progress.fraction = progress.keys / summary.writes
    })
  ).catch((error: unknown) => {
    if (hasCode(error, 'forbidden') && (isDryRun || report.counts.reverted === 0))
      throw errorOf(failure('forbidden', `${errorMessage(error)}; ${PERMISSIONS}`))
    throw isDryRun ? error : incomplete('undo', error, signal, advice)
  })
  const lines = [...report.lines(isDryRun), ...(isDryRun ? [`to do this: ${command}`] : [])]
  const json = { ...window, dryRun: isDryRun, ...report.json() }
  return doneWith(json, lines.join('\n'), isDryRun || report.counts.skipped === 0)
}

const describeLag = (sourceTime: number): string =>
  'the cluster was a standby at --since, so the window begins with what its source wrote after ' +
  new Date(sourceTime).toISOString()

/** Asks before it deletes anything, without a selection, and if the window may begin earlier. */
async function isConfirmed(job: Job, summary: WindowSummary): Promise<boolean> {
  const { writes, hasCreations, sourceTime } = summary
  const mustAsk = hasCreations || job.prefix.length === 0 || sourceTime !== undefined
  if (!mustAsk) return true
  const effect =
    `this would revert up to ${formatCount(writes, 'write')} of ${describeWindow(job)}` +
    (hasCreations ? ', and delete the keys that they created' : '')
  return await confirmChanges(job, effect)
}

function nothingWritten(job: Job): Error {
  const message =
    `the history has no writes of ${describeWindow(job)}; check the name and the times. ` +
    '--until excludes the writes of its own millisecond'
  return errorOf(failure('not_found', message))
}

function describeWindow(job: Job): string {
  const keys = job.prefix.length === 0 ? 'any keys' : `keys below ${quoteKey(job.prefix)}`
  return `${keys} from ${isoOf(job, job.since)} to ${isoOf(job, job.until)}`
}

const isoOf = ({ target }: Job, moment: Stamp): string =>
  new Date(dateOfMoment(target.map, moment)).toISOString()
