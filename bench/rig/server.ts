import { spawn, spawnSync } from 'node:child_process'
import { closeSync, openSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import process from 'node:process'
import { setTimeout as wait } from 'node:timers/promises'
import { UserError } from '../../cluster/arguments.ts'
import { manageChild, type Sandbox } from '../../cluster/sandbox.ts'

/** A server process of another system, such as etcd. */
export interface Server {
  readonly name: string
  readonly pid: number
  readonly logFile: string
  hasExited(): boolean
}

const READY_MS_MAX = 90_000
const POLL_MS = 200
const LOG_TAIL_LENGTH = 2_000

/** The first version number that the command prints; undefined if it is missing or fails. */
export function versionOf(program: string, args: readonly string[]): string | undefined {
  const { stdout, status } = spawnSync(program, args, { encoding: 'utf8' })
  return status === 0 ? /\d+\.\d+\.\d+/.exec(stdout)?.[0] : undefined
}

/** Runs the command until the stage ends, with its output in `NAME.log`. */
export function startServer(
  sandbox: Sandbox,
  name: string,
  [program, ...args]: readonly [string, ...string[]],
  env = process.env
): Server {
  const logFile = join(sandbox.directory, `${name}.log`)
  const log = openSync(logFile, 'a')
  const child = spawn(program, args, { stdio: ['ignore', log, log], env })
  closeSync(log)
  sandbox.add(manageChild(child))
  const hasExited = (): boolean => child.exitCode !== null || child.signalCode !== null
  return { name, pid: child.pid ?? 0, logFile, hasExited }
}

/** Retries `check` until it resolves. Throws with a server's log if one exits or time runs out. */
export async function untilReady(
  servers: readonly Server[],
  check: () => Promise<unknown>
): Promise<void> {
  const deadline = performance.now() + READY_MS_MAX
  for (;;) {
    try {
      await check()
      return
    } catch (error) {
      const failed = servers.find((server) => server.hasExited() || performance.now() >= deadline)
      if (failed !== undefined) {
        const log = readFileSync(failed.logFile, 'utf8').slice(-LOG_TAIL_LENGTH)
        throw new UserError(`${failed.name} did not become ready (${error}). Its log ends:\n${log}`)
      }
    }
    await wait(POLL_MS)
  }
}
