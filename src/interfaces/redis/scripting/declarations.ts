import type { Argv } from '../../../client/redis/reply.ts'
import { fail, integer } from '../engine/arguments.ts'
import { Table } from '../lua/values.ts'

// What scripts and functions declare about themselves: their keys, flags and engine.

/** Only `no-writes` has an effect. The others lift restrictions that KeyMesh does not have. */
export const SCRIPT_FLAGS: readonly unknown[] = [
  'no-writes',
  'allow-oom',
  'allow-stale',
  'no-cluster',
  'allow-cross-slot-keys'
]

export const WRITE_FLAG_ERROR = 'ERR Can not execute a script with write flag using *_ro command.'

export interface Shebang {
  readonly engine: string
  readonly options: readonly string[]
  /**
   * The source after the shebang. It keeps that line's line break, so that line numbers stay
   * correct.
   */
  readonly code: string
}

export function parseShebang(source: string): Shebang | undefined {
  const line = /^#![^\n]{0,1024}/.exec(source)?.[0]
  if (line === undefined) return undefined
  const [engine = '', ...options] = line.slice(2).trimEnd().split(/\s+/)
  return { engine, options, code: source.slice(line.length) }
}

export function declaredKeys(argv: Argv): string[] {
  return argv.slice(3, 3 + Math.max(0, Number(argv[2]) || 0))
}

export function keysAndArguments(argv: Argv, invalidCount?: string): readonly [Table, Table] {
  const count = integer(argv[2] as string, invalidCount)
  if (count < 0) fail("ERR Number of keys can't be negative")
  if (count > argv.length - 3) fail("ERR Number of keys can't be greater than number of args")
  return [new Table(argv.slice(3, 3 + count)), new Table(argv.slice(3 + count))]
}
