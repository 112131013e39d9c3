import { type ChildProcess, execFileSync, spawn, spawnSync } from 'node:child_process'
import { closeSync, constants, openSync, readdirSync, readFileSync } from 'node:fs'
import process from 'node:process'
import { setTimeout as pause } from 'node:timers/promises'
import { ignoresHangUp } from '../hang-up.ts'

const POLL_MS = 50
/** In a container without an init, nobody ever waits for orphans. */
const REAPED_MS_MAX = 2_000
/** A terminal sends these to every process in its foreground by itself. */
const KEYBOARD_SIGNALS: readonly NodeJS.Signals[] = ['SIGINT', 'SIGQUIT']

/**
 * A command with all processes that it starts. They get a process group of their own, in a session
 * of their own: Node.js has no other way to make one. That would take the terminal from them, and
 * with it passwords, Ctrl-Z and `fg`. So where there is a terminal they stay in the group of this
 * process, and are found by their parents and by `mark`.
 */
export class ProcessGroup {
  readonly child: ChildProcess
  readonly #hasOwnGroup = process.platform !== 'win32' && !hasTerminal()
  readonly #envEntries: readonly string[]
  /** Those in the group of this process that were ever found. */
  readonly #knownPids = new Set<number>()
  /** The last signal, and who has it; for those in the group of this process. */
  #lastSignal: { readonly signal: NodeJS.Signals; readonly recipients: Set<number> } | undefined

  /** `mark` is added to the environment. */
  constructor([file = '', ...args]: readonly string[], env: Readonly<Record<string, string>>) {
    this.#envEntries = Object.entries(env).map(([name, value]) => `${name}=${value}`)
    // Node.js restores the signals of a child, too.
    const ignoreHangUp = ['-c', 'trap "" HUP; exec "$@"', 'sh', file, ...args]
    const [program, argv] = ignoresHangUp() ? ['sh', ignoreHangUp] : [file, args]
    this.child = spawn(program, argv, {
      stdio: 'inherit',
      env: { ...process.env, ...env },
      detached: this.#hasOwnGroup
    })
    if (this.child.pid !== undefined) this.#knownPids.add(this.child.pid)
  }

  /** Its own group, or the command alone: what `kill` takes. */
  get target(): number {
    const { pid = 0 } = this.child
    return this.#hasOwnGroup ? -pid : pid
  }

  /** Sends `signal` to all of them. Throws what the system says if it may not. */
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

  /** Resolves when none of them is left. */
  async waitForExit(): Promise<void> {
    while (this.#members().length > 0) {
      await pause(POLL_MS)
      this.#signalNewMembers()
    }
    // To `kill -0` a process exists until its parent, which may be a slow init, has waited for it.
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

  /** One may have been started while the signal was sent to the others. */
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

  /** Of one whose parent is gone; known on Linux only. */
  #hasCommandEnv(pid: number): boolean {
    if (process.platform !== 'linux' || this.#knownPids.has(pid)) return false
    try {
      const environment = readFileSync(`/proc/${pid}/environ`, 'utf8').split('\0')
      return this.#envEntries.every((entry) => environment.includes(entry))
    } catch {
      // It has ended, or is another user's.
      return false
    }
  }
}

/** Whoever has ended needs no signal; whoever is stopped gets it only when it goes on. */
function sendSignal(target: number, signal: NodeJS.Signals): void {
  try {
    process.kill(target, signal)
    process.kill(target, 'SIGCONT')
  } catch (error) {
    if (!(error instanceof Error && 'code' in error && error.code === 'ESRCH')) throw error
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
  /** Its process group. */
  readonly group: number
  /** The group in the foreground of its terminal; below 1: it has none. */
  readonly foreground: number
}

/**
 * The processes that run now, without those that have ended and that nobody has waited for yet.
 * Empty on Windows.
 */
export function listProcesses(): ProcessEntry[] {
  if (process.platform === 'win32') return []
  return process.platform === 'linux' ? listFromProc() : listFromPs()
}

/** Not every Linux has `ps`: small images leave it out. */
function listFromProc(): ProcessEntry[] {
  return readdirSync('/proc').flatMap((name) => {
    if (!/^\d+$/.test(name)) return []
    try {
      const stat = readFileSync(`/proc/${name}/stat`, 'utf8')
      // The name before it, in parentheses, may hold anything.
      const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ')
      const [state = '', parent, group, , , foreground] = fields
      return parseEntry(state, [name, parent, group, foreground])
    } catch {
      // It has ended meanwhile.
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
