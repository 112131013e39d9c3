import { existsSync } from 'node:fs'
import { access, constants, mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { isOutOfSpace } from '../../base/platform/disk.ts'
import { errorMessage } from '../../base/platform/errors.ts'
import { formatDuration } from '../../base/platform/units.ts'
import { InvalidBackup } from '../../layers/backup-files/file-reader.ts'
import { InvalidOptions } from '../../node/options.ts'
import { STANDARD_STREAM, withDiskFault, withKeepAdvice } from '../data-files/output-file.ts'
import { printFailure, printMessage, printResult } from '../output.ts'
import {
  EXIT,
  type Invocation,
  STREAMED,
  type StreamedResult,
  toCommandFailure
} from '../result.ts'
import { freeSpace, prune, type Retention } from './retention.ts'
import { readSelection, saveTo } from './save.ts'
import { withTarget } from './target.ts'

interface Schedule extends Retention {
  readonly everyMs: number
  /** The backups between two full ones are incremental. */
  readonly fullEveryMs: number
}

/** The last backup of this process, and when the full backup of its chain began. */
interface Previous {
  readonly path: string
  readonly fullAt: number
}

const EVERY_MS_MIN = 1_000
/** The longest wait after a failed backup. */
const RETRY_MS = 60_000
/** The longest delay that a timer supports. */
const DELAY_MS_MAX = 2 ** 31 - 1

/** `keymesh backup --every TIME DIR`: writes backups until a signal arrives. */
export async function schedule(invocation: Invocation): Promise<StreamedResult> {
  const { signal } = invocation
  const plan = await prepare(invocation)
  try {
    for (let previous: Previous | undefined; ;) {
      const startedAt = performance.now()
      const base = usableBase(plan, previous, startedAt)
      const path = await saveOnce(plan, invocation, {
        since: base?.path,
        isFirst: previous === undefined
      })
      if (path !== undefined) previous = { path, fullAt: base?.fullAt ?? startedAt }
      const dueAt = startedAt + (path ? plan.everyMs : Math.min(plan.everyMs, RETRY_MS))
      for (let now = performance.now(); now < dueAt; now = performance.now()) {
        await delay(Math.min(dueAt - now, DELAY_MS_MAX), undefined, { signal })
      }
    }
  } catch (error) {
    if (signal.aborted) return STREAMED
    throw error
  }
}

async function prepare({ args, values }: Invocation): Promise<Schedule> {
  const [directory = ''] = args
  const everyMs = values.get('every') as number
  const keep = (values.get('keep') as number | undefined) ?? Number.POSITIVE_INFINITY
  const fullEveryMs = (values.get('fullEvery') as number | undefined) ?? everyMs
  if (values.has('at')) throw new InvalidOptions('--at and --every cannot be combined')
  if (values.has('since')) {
    throw new InvalidOptions('--every and --since cannot be combined; use --full-every')
  }
  if (fullEveryMs < everyMs) throw new InvalidOptions('--full-every: must be at least --every')
  if (directory === STANDARD_STREAM)
    throw new InvalidOptions('--every needs a directory, not "-" (standard output)')
  if (keep === 0) throw new InvalidOptions('--keep: must be at least 1')
  if (everyMs < EVERY_MS_MIN) {
    throw new InvalidOptions(`--every: must be at least 1s, not ${formatDuration(everyMs)}`)
  }
  try {
    await mkdir(directory, { recursive: true, mode: 0o700 })
    await access(directory, constants.W_OK)
  } catch (cause) {
    const message = `cannot write to the directory ${directory}: ${errorMessage(cause)}`
    throw new InvalidOptions(message, { cause })
  }
  return { directory, everyMs, fullEveryMs, keep }
}

/** Returns `previous`, unless a full backup is due or that file is gone. */
function usableBase(plan: Schedule, previous: Previous | undefined, now: number) {
  if (previous === undefined || now - previous.fullAt >= plan.fullEveryMs) return undefined
  return existsSync(previous.path) ? previous : undefined
}

/**
 * Saves one backup and returns its path. If it fails for a possibly temporary reason, such as an
 * outage or a full disk, reports that and returns undefined.
 */
async function saveOnce(
  plan: Schedule,
  invocation: Invocation,
  { since, isFirst }: { readonly since: string | undefined; readonly isFirst: boolean }
): Promise<string | undefined> {
  const isJson = invocation.values.get('json') === true
  const name = `keymesh-${new Date().toISOString().replace(/[-:]/g, '')}.backup`
  const path = join(plan.directory, name)
  try {
    const saving = saveTo(path, invocation, since).catch((error: unknown) => {
      if (!(error instanceof InvalidBackup)) throw error
      printMessage(`writing a full backup instead of an incremental one: ${error.message}`)
      return saveTo(path, invocation)
    })
    const result = await saving.catch((error: unknown) => onFailure(error, plan, invocation))
    await withDiskFault(`delete old backups in ${plan.directory}`, () => prune(plan, path))
    await printResult(result, isJson)
    return path
  } catch (error) {
    const { exitCode, json } = toCommandFailure(error) ?? {}
    // A folder or file that existed at the first backup may return.
    const isGone = !isFirst && json?.error.code === 'not_found'
    const mayPass = isGone || exitCode === EXIT.unavailable || exitCode === EXIT.fault
    if (!mayPass || json?.error.code === 'unauthenticated') throw error
    await printFailure(error, isJson)
    return undefined
  }
}

/** If the disk is full, makes room for the next attempt. */
async function onFailure(error: unknown, plan: Schedule, invocation: Invocation): Promise<never> {
  if (!isOutOfSpace(error)) throw error
  const { values, signal } = invocation
  await withTarget(invocation, ({ cluster }) => {
    const series = { ...readSelection(values), cluster }
    return withDiskFault(`free ${plan.directory}`, () => freeSpace(plan, series, signal))
  }).finally(() => signal.throwIfAborted())
  throw withKeepAdvice(error)
}
