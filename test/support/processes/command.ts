import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import process from 'node:process'
import { fileURLToPath } from 'node:url'

export const BIN = fileURLToPath(new URL('../../../bin/keymesh.js', import.meta.url))
/** On a busy machine, connecting may take long enough to cause this notice. */
export const WAITING_NOTICE = /^keymesh: waiting for the cluster .*\n/m

export interface Run {
  /** The exit code, or the name of the terminating signal. */
  readonly code: number | string
  readonly stdout: Buffer
  readonly stderr: string
}

export interface RunOptions {
  /** The complete input, or an open file descriptor. */
  readonly stdin?: string | Uint8Array | number
  /** Added to the environment of this process, whose KEYMESH_ variables are not inherited. */
  readonly environment?: Readonly<Record<string, string>>
  /** The `bin/keymesh.js` of another build. */
  readonly program?: string
  /** Arguments for Node.js itself. */
  readonly execArguments?: readonly string[]
  /** A command prefix, for example `ip netns exec NAME`. */
  readonly launcher?: readonly string[]
}

/** Starts the built `keymesh` command. The caller must wait for the process to exit. */
export function spawnCommand(args: readonly string[], options: RunOptions = {}): ChildProcess {
  const own = Object.entries(process.env).filter(([name]) => !name.startsWith('KEYMESH_'))
  const { launcher = [], execArguments = [], program: bin = BIN } = options
  const node = process.env.TEST_NODE ?? process.execPath
  const [program = '', ...rest] = [...launcher, node, ...execArguments, bin, ...args]
  return spawn(program, rest, {
    env: { ...Object.fromEntries(own), KEYMESH_WARM_UP: 'off', ...options.environment },
    stdio: [typeof options.stdin === 'number' ? options.stdin : 'pipe', 'pipe', 'pipe']
  })
}

/** Runs `keymesh` to completion. */
export async function runCommand(args: readonly string[], options: RunOptions = {}): Promise<Run> {
  const child = spawnCommand(args, options)
  const out: Buffer[] = []
  const errors: Buffer[] = []
  child.stdout?.on('data', (chunk: Buffer) => out.push(chunk))
  child.stderr?.on('data', (chunk: Buffer) => errors.push(chunk))
  // The command may exit before it has read all input.
  child.stdin?.on('error', (error: NodeJS.ErrnoException) => {
    if (error.code !== 'EPIPE') throw error
  })
  if (typeof options.stdin !== 'number') child.stdin?.end(options.stdin ?? '')
  const [code, signal] = (await once(child, 'close')) as [number | null, string | null]
  const stderr = Buffer.concat(errors).toString()
  return {
    code: code ?? signal ?? 'lost',
    stdout: Buffer.concat(out),
    stderr: code === 0 || code === 1 ? stderr.replace(WAITING_NOTICE, '') : stderr
  }
}
