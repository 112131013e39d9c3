import { type ChildProcess, spawn } from 'node:child_process'
import { constants, hostname } from 'node:os'
import process from 'node:process'
import type { Lock, LockOptions } from '../../client/api.ts'
import { LOCK_TTL_MS_DEFAULT } from '../../client/locks.ts'
import { LOCK_WAIT_MS_MAX } from '../../protocol/limits.ts'
import { InvalidOptions } from '../../server/options.ts'
import { withKeys } from '../connection.ts'
import { ignoresHangUp } from '../hang-up.ts'
import { keyOf } from '../input.ts'
import { say } from '../output.ts'
import { type ClientCall, EXIT, type Told } from '../result.ts'
import type { Given } from '../settings.ts'
import { CommandGroup } from './process-group.ts'

/** What ends a command from outside reaches the one that it runs, too. */
const PASSED_ON = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const
/** By the custom of shells. */
const NOT_FOUND = 127
const NOT_RUN = 126
const ENDED_BY_SIGNAL = 128
/** What a command started has this long to end after the command itself. */
const SLOW_MS = 2_000

/** `keymesh lock KEY -- COMMAND…`: runs COMMAND while the lock is held; ends as it does. */
export async function lock({ words, given, connection, signal }: ClientCall): Promise<Told> {
  const [name = '', ...command] = words
  if (command.length === 0) {
    throw new InvalidOptions('COMMAND is missing, as in keymesh lock KEY -- COMMAND')
  }
  const key = keyOf(name, given.get('base64url') === true)
  const options = optionsOf(given)
  return await withKeys(connection, signal, async (kv, call) => {
    await using held = await kv.lock(key, { ...call, ...options })
    const ttlMs = options.ttl ?? LOCK_TTL_MS_DEFAULT
    return { type: 'told', exitCode: await runUnder({ held, name, ttlMs }, command) }
  })
}

function optionsOf(given: Given): LockOptions {
  const ttl = given.get('ttl') as number | undefined
  const wait = (given.get('wait') as number | undefined) ?? Number.POSITIVE_INFINITY
  if (Number.isFinite(wait) && wait > LOCK_WAIT_MS_MAX) {
    throw new InvalidOptions(`--wait: must be at most ${LOCK_WAIT_MS_MAX / 3_600_000}h`)
  }
  return {
    ...(ttl === undefined ? {} : { ttl }),
    wait,
    shared: given.get('shared') === true,
    owner: (given.get('owner') as string | undefined) ?? `${hostname()} pid ${process.pid}`
  }
}

/** It has the key and the token in its environment, and is told to end if the lock is lost. */
async function runUnder(
  { held, name, ttlMs }: { readonly held: Lock; readonly name: string; readonly ttlMs: number },
  command: readonly string[]
): Promise<number> {
  const [file = ''] = command
  const mark = { KEYMESH_LOCK_KEY: name, KEYMESH_LOCK_TOKEN: String(held.token) }
  let isEnding = false
  const pass = (by: NodeJS.Signals): void => {
    if (by === 'SIGHUP' && ignoresHangUp()) return
    isEnding = true
    try {
      group.signal(by)
    } catch (error) {
      // As where it runs as another user: the lock is its still.
      say(`cannot signal ${file}: ${error instanceof Error ? error.message : String(error)}`)
    }
  }
  const onLost = (): void => {
    say(`the lock is lost: ${file} is told to end (SIGTERM)`)
    pass('SIGTERM')
  }
  // First: a signal that nobody listens to would end this process and not the command.
  for (const by of PASSED_ON) process.on(by, pass)
  const group = new CommandGroup(command, mark)
  const callOff = endWhenKilled(group, ttlMs)
  held.signal.addEventListener('abort', onLost, { once: true })
  if (held.signal.aborted) onLost()
  try {
    const code = await ended(group.child, file)
    // What it started may take longer to end, and goes on with the work until then.
    if (isEnding) {
      const slow = setTimeout(() => {
        say(`processes that ${file} has started go on: they get SIGTERM`)
        // Shells start background processes so that they ignore Ctrl-C.
        pass('SIGTERM')
      }, SLOW_MS)
      await group.ended()
      clearTimeout(slow)
    }
    return code
  } finally {
    callOff()
    held.signal.removeEventListener('abort', onLost)
    for (const by of PASSED_ON) process.off(by, pass)
  }
}

/**
 * If this process is killed, nobody renews the lock: then another one ends the command before the
 * lock is free. Returns what calls that off.
 */
function endWhenKilled({ child, target }: CommandGroup, ttlMs: number): () => void {
  if (child.pid === undefined || process.platform === 'win32') return () => {}
  // Of the ttl, at least two thirds are left; `read` fails when the pipe ends without a line.
  const seconds = Math.floor(ttlMs / 3_000)
  const script = 'read -r line || { kill -s TERM -- "$1"; sleep "$2"; kill -s KILL -- "$1"; }'
  const guard = spawn('sh', ['-c', script, 'sh', String(target), String(seconds)], {
    detached: true,
    stdio: ['pipe', 'ignore', 'ignore']
  })
  guard.on('error', ({ message }) => say(`the command goes on if this one is killed: ${message}`))
  // It has ended before this one: there is nobody to call off.
  guard.stdin.on('error', () => {})
  guard.unref()
  return () => guard.stdin.end('ended\n')
}

function ended(child: ChildProcess, file: string): Promise<number> {
  return new Promise((resolve) => {
    child.on('error', (error: NodeJS.ErrnoException) => {
      say(`cannot run ${file}: ${error.code === 'ENOENT' ? 'not found' : error.message}`)
      resolve(error.code === 'ENOENT' ? NOT_FOUND : NOT_RUN)
    })
    child.on('exit', (code, by) => {
      if (code !== null) resolve(code)
      else resolve(by === null ? EXIT.fault : ENDED_BY_SIGNAL + constants.signals[by])
    })
  })
}
