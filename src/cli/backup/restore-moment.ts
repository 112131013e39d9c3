import { utf8 } from '../../base/protocol/bytes.ts'
import { dateOfMoment } from '../../base/protocol/history/dates.ts'
import { DATABASES } from '../../base/protocol/redis/databases.ts'
import { hasCode } from '../../client/calls/promises.ts'
import { formatMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { homePrefix, spreadPrefix } from '../../client/redis/key-layout.ts'
import type { Choice } from '../../layers/backup/choice.ts'
import { type Crossing, describeCrossing } from '../../layers/backup/moments/crossings.ts'
import {
  CROSSING_ADVICE,
  isCopy,
  MomentRestore
} from '../../layers/backup/moments/moment-restore.ts'
import { SCOPE_KINDS } from '../../layers/backup-files/scope.ts'
import { selectionOf } from '../../layers/loading/selection.ts'
import { withCuts } from '../../layers/moments/open-cuts.ts'
import { InvalidOptions } from '../../node/options.ts'
import { confirmChanges } from '../confirm.ts'
import { incomplete } from '../incomplete.ts'
import { NO_PREFIX } from '../input.ts'
import { printMessage } from '../output.ts'
import { formatCount, withProgress } from '../progress.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import { kebab } from '../settings.ts'
import { escapeControls } from '../table.ts'
import { ChangeSummary, LISTED_DEFAULT } from './change-summary.ts'
import { isDropped, stampOf } from './moment.ts'
import { readChoice } from './names.ts'
import { repeatCommand, undoCommand } from './restore-commands.ts'
import { type Target, withTarget } from './target.ts'

interface Job extends Invocation {
  readonly target: Target
  readonly restore: MomentRestore
  /** No selection was given, which may be an oversight. */
  readonly coversAllKeys: boolean
  readonly copies: boolean
  readonly moment: { readonly time: string; readonly cursor: string }
  readonly tally: { keysRead: number; skipped: number; readonly skips: string[] }
}

const NO_UNDO =
  'this cannot be undone, because the history no longer reaches back to the start of the restore'
const CROSSINGS_UNKNOWN =
  'a transaction may also have written outside the selection; checking that needs the read ' +
  'permission on all keys'

/** `keymesh restore --at WHEN`. */
export async function restoreMoment(invocation: Invocation): Promise<CommandResult> {
  const { values, signal } = invocation
  const choices = readChoices(invocation)
  const copies = choices.some(isCopy)
  const deletesOthers = values.get('deleteOthers') === true || !copies
  const splitsTransactions = values.get('splitTransactions') === true
  const coversAllKeys = choices.some(({ selection }) => selection.to.length === 0)
  const tally = { keysRead: 0, skipped: 0, skips: [] as string[] }
  const onRead = (keys: number): void => {
    tally.keysRead += keys
  }
  const onSkipped = (message: string): void => {
    if (tally.skipped++ < LISTED_DEFAULT) tally.skips.push(message)
    printMessage(message)
  }
  const request = { choices, deletesOthers, splitsTransactions, onRead, onSkipped }
  return await withTarget(invocation, async (target) => {
    const stamp = await stampOf(target, String(values.get('at')))
    const time = new Date(dateOfMoment(target.map, stamp)).toISOString()
    const moment = { time, cursor: formatMomentCursor(target.map, stamp) }
    return await withCuts(target.router, signal, (openCut) => {
      const restore = new MomentRestore({ ...target, ...request, openCut, stamp })
      return run({ ...invocation, target, restore, coversAllKeys, copies, moment, tally })
    })
  })
}

function readChoices({ args, values }: Invocation): readonly Choice[] {
  if (args.length > 0) {
    throw new InvalidOptions(
      `--at needs no file, but got ${JSON.stringify(args[0])}, which is not an archive; put ` +
        'quotes around a time with spaces, and select keys with --prefix'
    )
  }
  if (values.has('withUsers')) throw new InvalidOptions('--with-users: the history has no users')
  if (values.has('limit') && !values.has('dryRun'))
    throw new InvalidOptions('--limit needs --dry-run')
  const database = values.get('database') as number | undefined
  if (database === undefined) return [readChoice(values, { prefix: NO_PREFIX })]
  const other = ['prefix', 'toPrefix', 'to', ...SCOPE_KINDS].find((name) => values.has(name))
  if (other) throw new InvalidOptions(`--database and --${kebab(other)} cannot be combined`)
  if (database >= DATABASES)
    throw new InvalidOptions(`--database must be from 0 to ${DATABASES - 1}, not ${database}`)
  const prefixes = [homePrefix(database), spreadPrefix(database)]
  return prefixes.map((prefix) => ({ selection: selectionOf(utf8(prefix)) }))
}

async function run(job: Job): Promise<CommandResult> {
  const { restore, coversAllKeys, values, moment, connection, tally } = job
  const isDryRun = values.get('dryRun') === true
  if (!isDryRun) await restore.authorize()
  await withProgress({ label: 'reading the history', ...connection }, (progress) =>
    restore.open((fraction) => {
      progress.fraction = fraction
    })
  )
  const planned = new ChangeSummary((values.get('limit') as number | undefined) ?? LISTED_DEFAULT)
  tally.keysRead = 0
  await withProgress({ label: 'comparing', ...connection }, (progress) => {
    Object.defineProperty(progress, 'keys', { get: () => tally.keysRead })
    return restore.check(planned.add)
  })
  const warnings = await withProgress({ label: 'checking transactions', ...connection }, () =>
    checkTransactions(job, isDryRun)
  )
  const what = coversAllKeys ? `all keys to ${moment.time}` : moment.time
  const effect = `restoring ${what} would ${planned.describe('present')}`
  const mustAsk = planned.hasDeletions || (coversAllKeys && planned.total > 0)
  if (!isDryRun && (!mustAsk || (await confirmChanges(job, effect))))
    return await write(job, planned)
  const command = repeatCommand(values, moment.cursor)
  const report = [...planned.lines(), effect, ...warnings, `to restore this moment: ${command}`]
  const changes = planned.json()
  const json = { ...moment, dryRun: true, ...planned.counts, changes, command, warnings }
  return doneWith(json, isDryRun ? report.join('\n') : 'nothing was changed', isDryRun)
}

/** Rejects if a transaction would lose a part. A dry run gets that as a warning. */
async function checkTransactions(job: Job, isDryRun: boolean): Promise<readonly string[]> {
  const { restore } = job
  if (!isDryRun) return warningsOf(job, await restore.checkCrossings())
  try {
    return warningsOf(job, await restore.findCrossing())
  } catch (error) {
    if (hasCode(error, 'forbidden')) return [CROSSINGS_UNKNOWN]
    throw error
  }
}

function warningsOf({ target }: Job, crossing: Crossing | undefined): readonly string[] {
  if (crossing === undefined) return []
  const text = escapeControls(describeCrossing(target.map, crossing))
  return [crossing.isCertain ? `the restore will be refused: ${text}; ${CROSSING_ADVICE}` : text]
}

async function write(job: Job, planned: ChangeSummary): Promise<CommandResult> {
  const { target, restore, moment, tally } = job
  const warnings = [...(await restore.placements.apply(target.router, target.timeoutMs))]
  for (const warning of warnings) printMessage(warning)
  const { done, undoing } = await writeChanges(job, planned, warnings)
  const { skipped } = tally
  const rest = skipped > 0 ? `; ${formatCount(skipped, 'item')} could not be restored` : ''
  const canUndo = !(await isDropped(target, undoing.undoCursor))
  const notes = canUndo ? [...undoWarnings(job, done)] : [NO_UNDO]
  const outcome = `restored ${moment.time}: ${done.describe('past')}${rest}`
  const json = { ...moment, dryRun: false, ...done.counts, skipped, ...(canUndo && undoing) }
  const lines = [outcome, ...notes, ...(canUndo ? [`to undo this: ${undoing.undo}`] : [])]
  const all = [...tally.skips, ...warnings, ...notes]
  return doneWith({ ...json, warnings: all }, lines.join('\n'), skipped === 0)
}

async function writeChanges(job: Job, planned: ChangeSummary, warnings: string[]) {
  const { target, restore, values, moment, connection, signal } = job
  const done = new ChangeSummary()
  const undoing = { undoCursor: '', undo: '' }
  let advice: string | undefined
  const beforeWrites = async (crossing: Crossing | undefined): Promise<void> => {
    for (const warning of warningsOf(job, crossing)) {
      warnings.push(warning)
      printMessage(warning)
    }
    undoing.undoCursor = formatMomentCursor(target.map, await stampOf(target, 'now'))
    undoing.undo = undoCommand(values, undoing.undoCursor, job.copies)
    const repeat = repeatCommand(values, moment.cursor)
    advice = `finish it with "${repeat}", or undo it with "${undoing.undo}"`
    // A process that is killed cannot say this afterwards, and "10m" would then be another moment.
    printMessage(`if the restore is interrupted, ${advice}`)
  }
  await withProgress({ label: 'restoring', ...connection }, (progress) => {
    Object.defineProperty(progress, 'fraction', { get: () => done.total / (planned.total || 1) })
    return restore.run({ beforeWrites, onChange: done.add })
  }).catch((error: unknown) => {
    throw advice === undefined ? error : incomplete('restore', error, signal, advice)
  })
  return { done, undoing }
}

function undoWarnings({ copies }: Job, done: ChangeSummary): readonly string[] {
  const indexes = done.createdIndexes
    .map(escapeControls)
    .map((names) => `an undo keeps the index ${names}; "keymesh table drop-index" removes it`)
  return copies ? [...indexes, 'an undo also reverts all later writes to the target'] : indexes
}
