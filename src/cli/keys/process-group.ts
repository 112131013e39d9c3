import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { closeSync, constants, openSync, readdirSync, readFileSync } from 'node:fs'
import process from 'node:process'
import { setTimeout as pause } from 'node:timers/promises'
import { errorCode } from '../../base/platform/errors.ts'
import { ignoresHangUp } from '../hang-up.ts'

const POLL_MS = 50
/** Limits the wait for zombies, which are never reaped in a container without an init process. */
const REAPED_MS_MAX = 2_000
/** The terminal itself sends these signals to its whole foreground process group. */
const KEYBOARD_SIGNALS: readonly NodeJS.Signals[] = ['SIGINT', 'SIGQUIT']

/** Identifies the processes of a command. The watchdog receives it as JSON. */
export interface GroupIdentity {
  readonly pid: number
  /** The POSIX session id. It equals `pid` if the command has its own session. */
  readonly session: number
  /** The `NAME=VALUE` environment entries by which the command's descendants are recognized. */
  readonly envEntries: readonly string[]
}

interface ProcessEntry {
  readonly pid: number
  readonly parent: number
  /** The process group id. */
  readonly group: number
  /** The foreground process group of the controlling terminal; below 1 without a terminal. */
  readonly foreground: number
  /**
   * The session id on Linux. On other systems, the process group id, because their `ps` may not
   * report sessions.
   */
  readonly session: number
}

/**
 * Starts a command with `env` added to its environment. The command gets its own POSIX session only
 * if there is no terminal, because a new session would break password prompts, Ctrl-Z and `fg`. The
 * returned GroupIdentity is undefined if the command could not be started.
 */
export function spawnGroup(
  [file = '', ...args]: readonly string[],
  env: Readonly<Record<string, string>>
): [ChildProcess, GroupIdentity | undefined] {
  // Node.js resets a child's signal dispositions. To keep SIGHUP ignored, start it through `sh`.
  const ignoreHangUp = ['-c', 'trap "" HUP; exec "$@"', 'sh', file, ...args]
  const [program, argv] = ignoresHangUp() ? ['sh', ignoreHangUp] : [file, args]
  const detached = process.platform !== 'win32' && !hasTerminal()
  const session = detached ? undefined : ownEntry()?.session
  const child = spawn(program, argv, {
    stdio: 'inherit',
    env: { ...process.env, ...env },
    detached
  })
  const { pid } = child
  const envEntries = Object.entries(env).map(([name, value]) => `${name}=${value}`)
  return [child, pid === undefined ? undefined : { pid, session: session ?? pid, envEntries }]
}

/** Finds a command by an environment entry that only it and its descendants have. */
export function findGroup(envEntry: string): GroupIdentity | undefined {
  const envEntries = [envEntry]
  const [first] = listProcesses()
    .filter(({ pid }) => hasEnv(pid, envEntries))
    .sort((a, b) => a.pid - b.pid)
  return first && { pid: first.pid, session: first.session, envEntries }
}

/**
 * A command and its descendants, except daemons that have left its POSIX session. If other programs
 * share that session, descendants are recognized by their parent pid or their environment.
 */
export class ProcessGroup {
  readonly #identity: GroupIdentity
  readonly #onError: (error: Error) => void
  readonly #hasOwnSession: boolean
  /** The command's pid and those of its known descendants. Unused if `#hasOwnSession`. */
  readonly #knownPids: Set<number>
  #lastSignal: { readonly signal: NodeJS.Signals; readonly targets: Set<number> } | undefined

  /** `onError` is called for each process that cannot be signalled, as with EPERM. */
  constructor(identity: GroupIdentity, onError: (error: Error) => void) {
    this.#identity = identity
    this.#onError = onError
    this.#hasOwnSession = identity.session === identity.pid
    this.#knownPids = new Set([identity.pid])
  }

  signal(signal: NodeJS.Signals): void {
    if (process.platform === 'win32') {
      spawnSync('taskkill', ['/pid', String(this.#identity.pid), '/T', '/F'])
      return
    }
    const own = KEYBOARD_SIGNALS.includes(signal) ? ownEntry() : undefined
    const signalled = this.#members().filter(
      ({ group }) => group === own?.group && group === own.foreground
    )
    this.#lastSignal = { signal, targets: new Set(signalled.map(({ pid }) => pid)) }
    this.#signalNewMembers()
  }

  async waitForExit(): Promise<void> {
    while (this.#members().length > 0) {
      await pause(POLL_MS)
      this.#signalNewMembers()
    }
    // Also wait until the processes are reaped: to `kill -0`, a zombie still looks alive.
    for (let waited = 0; waited < REAPED_MS_MAX && this.#exists(); waited += POLL_MS) {
      await pause(POLL_MS)
    }
  }

  #exists(): boolean {
    try {
      return this.#hasOwnSession && process.kill(-this.#identity.pid, 0)
    } catch {
      return false
    }
  }

  /** Sends the last signal to processes that have not received it, such as newly forked ones. */
  #signalNewMembers(): void {
    if (this.#lastSignal === undefined) return
    const { signal, targets } = this.#lastSignal
    for (const { pid, group } of this.#members()) {
      // Signal every process group in the session: programs such as `timeout` create their own.
      const target = this.#hasOwnSession ? -group : pid
      if (targets.has(target)) continue
      targets.add(target)
      try {
        process.kill(target, signal)
        // Resume the process in case it is suspended, so that it can handle the signal.
        process.kill(target, 'SIGCONT')
      } catch (error) {
        if (errorCode(error) !== 'ESRCH') this.#onError(error as Error)
      }
    }
  }

  #members(): ProcessEntry[] {
    const candidates = listProcesses().filter(
      ({ pid, session }) => session === this.#identity.session && pid !== process.pid
    )
    if (this.#hasOwnSession) return candidates
    for (let before = -1; before !== this.#knownPids.size;) {
      before = this.#knownPids.size
      for (const { pid, parent } of candidates) {
        if (this.#knownPids.has(pid)) continue
        // An orphaned descendant can be recognized only by its environment.
        if (this.#knownPids.has(parent) || hasEnv(pid, this.#identity.envEntries))
          this.#knownPids.add(pid)
      }
    }
    return candidates.filter(({ pid }) => this.#knownPids.has(pid))
  }
}

/** Whether `pid` has all of these environment entries. Always false except on Linux. */
function hasEnv(pid: number, entries: readonly string[]): boolean {
  if (process.platform !== 'linux') return false
  try {
    const environment = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0')
    return entries.every((entry) => environment.includes(entry))
  } catch {
    // The process has exited or belongs to another user.
    return false
  }
}

function hasTerminal(): boolean {
  try {
    closeSync(openSync('/dev/tty', constants.O_RDWR | constants.O_NOCTTY))
    return true
  } catch {
    return false
  }
}

const ownEntry = () => listProcesses().find(({ pid }) => pid === process.pid)

/** Lists all processes except zombies. Returns an empty list on Windows. */
function listProcesses(): ProcessEntry[] {
  if (process.platform === 'win32') return []
  return process.platform === 'linux' ? listFromProc() : listFromPs()
}

/** Reads /proc, because minimal container images have no `ps`. */
function listFromProc(): ProcessEntry[] {
  return readdirSync('/proc').flatMap((name) => {
    if (!/^\d+$/.test(name)) return []
    try {
      const stat = readFileSync(`/proc/${name}/stat`, 'utf8')
      // Split after the last `)`, because the command name before it may contain spaces and
      // parentheses.
      const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
      const [state = '', parent, group, session, , foreground] = fields
      return parseEntry(state, [name, parent, group, foreground, session])
    } catch {
      // The process has exited since the directory was listed.
      return []
    }
  })
}

function listFromPs(): ProcessEntry[] {
  const columns = ['-A', '-o', 'stat=,pid=,ppid=,pgid=,tpgid=']
  const lines = execFileSync('ps', columns, { encoding: 'utf8' }).trim().split('\n')
  return lines.flatMap((line) => {
    const [state = '', ...numbers] = line.trim().split(/\s+/)
    return parseEntry(state, numbers)
  })
}

function parseEntry(state: string, numbers: readonly (string | undefined)[]): ProcessEntry[] {
  if (/^[ZX]/.test(state)) return []
  const [pid = 0, parent = 0, group = 0, foreground = 0, session = group] = numbers.map(Number)
  return [{ pid, parent, group, foreground, session }]
}
