import { type ChildProcess, spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { constants, hostname } from 'node:os'
import process from 'node:process'
import { fileURLToPath } from 'node:url'
import { errorMessage } from '../../base/platform/errors.ts'
import { LOCK_WAIT_MS_MAX } from '../../base/protocol/limits.ts'
import type { Lock, LockOptions, LockStatus } from '../../client/api/api.ts'
import { keepLeased } from '../../client/locks/keep-leased.ts'
import { LOCK_TTL_MS_DEFAULT, type LockHandle } from '../../client/locks/locks.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withClient } from '../connection.ts'
import { ignoresHangUp } from '../hang-up.ts'
import { argumentBytes, parseKey } from '../input.ts'
import { printMessage } from '../output.ts'
import {
  type CommandResult,
  doneWith,
  EXIT,
  type Invocation,
  type StreamedResult
} from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { type GroupIdentity, ProcessGroup, spawnGroup } from './process-group.ts'

const WATCHDOG_SCRIPT = fileURLToPath(new URL('lock-watchdog.js', import.meta.url))
/** Has a unique value in each command, because keys and tokens can repeat across clusters. */
const RUN_VARIABLE = '_KEYMESH_LOCK_RUN'
const HOLDER_OPTIONS = ['ttl', 'wait', 'shared', 'limit', 'value', 'owner']
const FORWARDED_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const
/** The exit codes that POSIX shells use. */
const EXIT_NOT_FOUND = 127
const EXIT_NOT_EXECUTABLE = 126
const EXIT_SIGNAL_BASE = 128
/** How long child processes may outlive an interrupted command before they get SIGTERM. */
const DESCENDANT_GRACE_MS = 2_000

/** Exits with the exit code of COMMAND. */
export async function lock({
  args,
  values,
  connection,
  signal
}: Invocation): Promise<CommandResult | StreamedResult> {
  const [name = '', ...command] = args
  const key = parseKey(name, values.get('base64url') === true)
  if (values.get('status') === true) {
    const other = HOLDER_OPTIONS.find((option) => values.has(option))
    if (other !== undefined || command.length > 0)
      throw new InvalidOptions(
        `--status and ${other ? `--${other}` : 'COMMAND'} cannot be combined`
      )
    return statusResult(
      await withClient(connection, signal, (kv, call) => kv.lockStatus(key, call))
    )
  }
  if (command.length === 0) {
    throw new InvalidOptions('COMMAND is missing; usage: keymesh lock KEY -- COMMAND')
  }
  const options = parseLockOptions(values)
  const value = parseValue(values, options)
  return await withClient(connection, signal, async (kv, call) => {
    await using heldLock = await kv.lock(key, { ...call, ...options })
    if (value !== undefined) {
      await kv.put(key, value, { ...call, lease: heldLock })
      keepLeased(kv, heldLock as LockHandle, value, (error) =>
        printMessage(`cannot store --value again after the key changed: ${errorMessage(error)}`)
      )
    }
    const ttlMs = options.ttl ?? LOCK_TTL_MS_DEFAULT
    return { type: 'streamed', exitCode: await runUnderLock({ heldLock, name, ttlMs }, command) }
  })
}

function statusResult(status: LockStatus): CommandResult {
  if (!status.held) return doneWith(status, 'free', false)
  const { owner, token, expiresIn, holders, waiters, limit } = status
  const name = owner === '' ? 'an unnamed client' : JSON.stringify(owner)
  const places = limit === undefined ? '' : ` of ${limit}`
  const counts = `holders: ${holders}${places}, waiting: ${waiters}`
  const plain = `held by ${name} with token ${token}, expires in ${expiresIn} ms; ${counts}`
  return doneWith(status, plain)
}

function parseValue(values: SettingValues, { shared }: LockOptions): Uint8Array | undefined {
  const text = values.get('value') as string | undefined
  if (text === undefined) return undefined
  if (!shared) return argumentBytes('--value', text, 'the value must be text')
  throw new InvalidOptions('--value needs an exclusive lock, because all holders would write KEY')
}

function parseLockOptions(values: SettingValues): LockOptions {
  const ttl = values.get('ttl') as number | undefined
  const wait = (values.get('wait') as number | undefined) ?? Number.POSITIVE_INFINITY
  if (Number.isFinite(wait) && wait > LOCK_WAIT_MS_MAX) {
    throw new InvalidOptions(
      `--wait: must be at most ${LOCK_WAIT_MS_MAX / 3_600_000}h; omit it to wait indefinitely`
    )
  }
  const limit = values.get('limit') as number | undefined
  return {
    ...(ttl === undefined ? {} : { ttl }),
    ...(limit === undefined ? {} : { limit }),
    wait,
    shared: values.get('shared') === true || limit !== undefined,
    owner: (values.get('owner') as string | undefined) ?? `${hostname()} pid ${process.pid}`
  }
}

/** Runs the command and returns its exit code. Sends it SIGTERM if the lock is lost. */
async function runUnderLock(
  {
    heldLock,
    name,
    ttlMs
  }: { readonly heldLock: Lock; readonly name: string; readonly ttlMs: number },
  command: readonly string[]
): Promise<number> {
  const [file = ''] = command
  const lockEnv = { KEYMESH_LOCK_KEY: name, KEYMESH_LOCK_TOKEN: String(heldLock.token) }
  let isSignalled = false
  const forward = (signal: NodeJS.Signals): void => {
    if (signal === 'SIGHUP' && ignoresHangUp()) return
    isSignalled = true
    group?.signal(signal)
  }
  // Signalling fails if the command runs as another user. Report that, and keep holding the lock
  // until the command exits.
  const onError = ({ message }: Error): void => printMessage(`cannot signal ${file}: ${message}`)
  const onLost = (): void => {
    printMessage(`the lock is lost; sending SIGTERM to ${file}`)
    forward('SIGTERM')
  }
  // Listen before spawning: an unhandled signal would kill this process but not the command.
  for (const signal of FORWARDED_SIGNALS) process.on(signal, forward)
  const watchdog = startWatchdog(ttlMs)
  const [child, identity] = spawnGroup(command, { ...lockEnv, ...watchdog?.env })
  watchdog?.report(identity)
  const group = identity && new ProcessGroup(identity, onError)
  heldLock.signal.addEventListener('abort', onLost, { once: true })
  if (heldLock.signal.aborted) onLost()
  try {
    const code = await waitForExit(child, file)
    // The command's child processes may still rely on the lock, so hold it until they exit.
    if (isSignalled || child.signalCode !== null) {
      const graceTimer = setTimeout(() => {
        printMessage(`processes started by ${file} are still running; sending SIGTERM to them`)
        // Use SIGTERM, because the background jobs of a shell ignore SIGINT.
        forward('SIGTERM')
      }, DESCENDANT_GRACE_MS)
      await group?.waitForExit()
      clearTimeout(graceTimer)
    }
    return code
  } finally {
    watchdog?.stop()
    heldLock.signal.removeEventListener('abort', onLost)
    for (const signal of FORWARDED_SIGNALS) process.off(signal, forward)
  }
}

interface Watchdog {
  /** The environment by which the watchdog finds a command that has not been reported yet. */
  readonly env: Readonly<Record<string, string>>
  report(identity: GroupIdentity | undefined): void
  stop(): void
}

/**
 * If the CLI is killed, the watchdog terminates the command before the lock expires. It must start
 * before the command.
 */
function startWatchdog(ttlMs: number): Watchdog | undefined {
  if (process.platform === 'win32') return undefined
  const runId = randomUUID()
  // A shell does the waiting, since it needs less memory than Node.js. If this process dies, the
  // pipe closes, `read` fails, and the shell runs the watchdog script.
  const script = 'read -r identity; read -r line || exec "$@" "$identity"'
  const command = [process.execPath, WATCHDOG_SCRIPT, String(ttlMs), `${RUN_VARIABLE}=${runId}`]
  const watchdog = spawn('sh', ['-c', script, 'sh', ...command], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore']
  })
  watchdog.on('error', ({ message }) =>
    printMessage(
      `cannot start the watchdog (${message}); COMMAND will keep running if keymesh is killed`
    )
  )
  // A write error only means that the watchdog has already exited.
  watchdog.stdin.on('error', () => {})
  watchdog.unref()
  return {
    env: { [RUN_VARIABLE]: runId },
    report: (identity) => watchdog.stdin.write(`${identity ? JSON.stringify(identity) : ''}\n`),
    stop: () => watchdog.stdin.end('ended\n')
  }
}

function waitForExit(child: ChildProcess, file: string): Promise<number> {
  return new Promise((resolve) => {
    child.on('error', (error: NodeJS.ErrnoException) => {
      printMessage(`cannot run ${file}: ${error.code === 'ENOENT' ? 'not found' : error.message}`)
      resolve(error.code === 'ENOENT' ? EXIT_NOT_FOUND : EXIT_NOT_EXECUTABLE)
    })
    child.on('exit', (code, signal) => {
      if (code !== null) resolve(code)
      else resolve(signal === null ? EXIT.fault : EXIT_SIGNAL_BASE + constants.signals[signal])
    })
  })
}
