import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { closeSync, constants, openSync, readdirSync, readFileSync } from 'node:fs'
import process from 'node:process'
import { setTimeout as pause } from 'node:timers/promises'
import { errorCode } from '../../platform/errors.ts'
import { ignoresHangUp } from '../hang-up.ts'

const POLL_MS = 50
/** Limits the wait for zombies, which are never reaped in a container without an init process. */
const REAPED_MS_MAX = 2_000
/** The terminal itself sends these signals to its whole foreground process group. */
const KEYBOARD_SIGNALS: readonly NodeJS.Signals[] = ['SIGINT', 'SIGQUIT']

/**
 * A command and all its descendants. Without a terminal, they get their own process group. Node.js
 * can create one only together with a new session, which detaches the terminal and breaks password
 * prompts, Ctrl-Z and `fg`. So with a terminal they stay in this process's group, and are
 * identified by their parent pid or their environment.
 */
export class ProcessGroup {
  readonly child: ChildProcess
  readonly #hasOwnGroup = process.platform !== 'win32' && !hasTerminal()
  readonly #envEntries: readonly string[]
  /** All descendants found so far. Used only when they share this process's group. */
  readonly #knownPids = new Set<number>()
  /** Used only when the descendants share this process's group. */
  #lastSignal: { readonly signal: NodeJS.Signals; readonly recipients: Set<number> } | undefined

  /** `env` is added to the environment, and identifies orphaned descendants. */
  constructor([file = '', ...args]: readonly string[], env: Readonly<Record<string, string>>) {
    this.#envEntries = Object.entries(env).map(([name, value]) => `${name}=${value}`)
    // Node.js resets the signal dispositions of a child, so a shell has to ignore SIGHUP again.
    const ignoreHangUp = ['-c', 'trap "" HUP; exec "$@"', 'sh', file, ...args]
    const [program, argv] = ignoresHangUp() ? ['sh', ignoreHangUp] : [file, args]
    this.child = spawn(program, argv, {
      stdio: 'inherit',
      env: { ...process.env, ...env },
      detached: this.#hasOwnGroup
    })
    if (this.child.pid !== undefined) this.#knownPids.add(this.child.pid)
  }

  /** The argument for `kill`: the negated group id, or the pid if the group is shared. */
  get target(): number {
    const { pid = 0 } = this.child
    return this.#hasOwnGroup ? -pid : pid
  }

  /** Signals the command and its descendants. Throws system errors such as EPERM. */
  signal(signal: NodeJS.Signals): void {
    if (this.child.pid === undefined) return
    if (this.#hasOwnGroup) {
      sendSignal(this.target, signal)
    } else if (process.platform === 'win32') {
      spawnSync('taskkill', ['/pid', String(this.child.pid), '/T', '/F'])
    } else {
      const isSent = KEYBOARD_SIGNALS.includes(signal) && isInForeground()
      this.#lastSignal = { signal, recipients: new Set(isSent ? this.#members() : []) }
      this.#signalNewMembers()
    }
  }

  /** Resolves when the command and all its descendants have exited. */
  async waitForExit(): Promise<void> {
    while (this.#members().length > 0) {
      await pause(POLL_MS)
      this.#signalNewMembers()
    }
    // `kill -0` still finds a zombie until its parent, possibly a slow init, reaps it.
    for (let waited = 0; waited < REAPED_MS_MAX && this.#exists(); waited += POLL_MS) {
      await pause(POLL_MS)
    }
  }

  #exists(): boolean {
    try {
      return this.#hasOwnGroup && process.kill(this.target, 0)
    } catch {
      return false
    }
  }

  /** Covers processes that were forked while the signal was being sent. */
  #signalNewMembers(): void {
    if (this.#lastSignal === undefined) return
    const { signal, recipients } = this.#lastSignal
    for (const pid of this.#members().filter((member) => !recipients.has(member))) {
      recipients.add(pid)
      sendSignal(pid, signal)
    }
  }

  #members(): number[] {
    const table = listProcesses()
    const { pid = 0 } = this.child
    if (this.#hasOwnGroup)
      return table.filter(({ group }) => group === pid).map((entry) => entry.pid)
    const own = table.find((entry) => entry.pid === process.pid)?.group
    const others = table.filter((entry) => entry.group === own && entry.pid !== process.pid)
    for (let before = -1; before !== this.#knownPids.size; ) {
      before = this.#knownPids.size
      for (const entry of others) {
        if (this.#knownPids.has(entry.parent) || this.#hasCommandEnv(entry.pid))
          this.#knownPids.add(entry.pid)
      }
    }
    return others.map((entry) => entry.pid).filter((entry) => this.#knownPids.has(entry))
  }

  /** Recognizes a descendant whose parent has exited. Works only on Linux. */
  #hasCommandEnv(pid: number): boolean {
    if (process.platform !== 'linux' || this.#knownPids.has(pid)) return false
    try {
      const environment = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0')
      return this.#envEntries.every((entry) => environment.includes(entry))
    } catch {
      // The process has exited or belongs to another user.
      return false
    }
  }
}

/** Also sends SIGCONT, because a stopped process handles no signal until it continues. */
function sendSignal(target: number, signal: NodeJS.Signals): void {
  try {
    process.kill(target, signal)
    process.kill(target, 'SIGCONT')
  } catch (error) {
    if (errorCode(error) !== 'ESRCH') throw error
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

function isInForeground(): boolean {
  const own = listProcesses().find(({ pid }) => pid === process.pid)
  return own !== undefined && own.group === own.foreground
}

export interface ProcessEntry {
  readonly pid: number
  readonly parent: number
  /** The process group id. */
  readonly group: number
  /** The foreground process group of the controlling terminal; below 1 without a terminal. */
  readonly foreground: number
}

/** Lists all processes except zombies. Returns an empty list on Windows. */
export function listProcesses(): ProcessEntry[] {
  if (process.platform === 'win32') return []
  return process.platform === 'linux' ? listFromProc() : listFromPs()
}

/** Reads /proc, because minimal container images have no `ps`. */
function listFromProc(): ProcessEntry[] {
  return readdirSync('/proc').flatMap((name) => {
    if (!/^\d+$/.test(name)) return []
    try {
      const stat = readFileSync(`/proc/${name}/stat`, 'utf8')
      // The command name, in parentheses, may itself contain spaces and parentheses.
      const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
      const [state = '', parent, group, , , foreground] = fields
      return parseEntry(state, [name, parent, group, foreground])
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
  const [pid = 0, parent = 0, group = 0, foreground = 0] = numbers.map(Number)
  return [{ pid, parent, group, foreground }]
}
