import fs, { existsSync } from 'node:fs'
import { utf8Text } from '../protocol/bytes.ts'
import { findEncodingError, findJsonError, stripByteOrderMark } from '../protocol/json-syntax.ts'
import { InvalidOptions } from '../server/options.ts'
import { parseDuration } from './units.ts'

const CONFIG_BYTES_MAX = 1024 * 1024
/** A bearer token travels in a header. */
const SECRET_BYTES_MAX = 16 * 1024

type SettingKind = 'text' | 'list' | 'count' | 'switch' | 'choice' | 'duration'

/** Something a command can be told, by a flag at least. */
export interface Setting {
  /** As in the configuration file; the flag is the same in kebab-case. */
  readonly name: string
  readonly kind: SettingKind
  /** What stands after the flag in the help. */
  readonly value?: string
  readonly help: string
  readonly choices?: readonly string[]
  /** Nothing at all, or space alone, says something, too. */
  readonly mayBeEmpty?: true
  /** It names a file or a directory. */
  readonly isPath?: true
}

/** A `count` and a `duration` (ms) are numbers, a `switch` is a boolean, a `list` an array. */
export type SettingValue = string | readonly string[] | boolean | number
export type SettingValues = ReadonlyMap<string, SettingValue>

/** Where settings come from, the strongest first. `flags` by their camelCase names. */
export interface Sources {
  readonly flags: Readonly<Record<string, unknown>>
  readonly environment: Readonly<Record<string, string | undefined>>
  /** Takes a line for the operator. */
  readonly warn?: (message: string) => void
}

/** What a command can be told. */
export interface OptionSpec {
  /** By a flag, the environment, or the file of `--config`. */
  readonly settings: readonly Setting[]
  /** By a flag only: what is meant for one call must not come from a forgotten variable. */
  readonly flags: readonly Setting[]
  /** Everything such a file may name, as other commands read it, too. */
  readonly fileSettings: readonly Setting[]
}

/** Flags beat environment beats the file of `--config`. Throws InvalidOptions. */
export function resolveSettings(sources: Sources, spec: OptionSpec): SettingValues {
  const { flags, environment, warn } = sources
  const settings = [...spec.settings, ...spec.flags]
  for (const [name, value] of Object.entries(flags)) {
    const isKnown = name === 'config' || settings.some((setting) => setting.name === name)
    if (!isKnown && value !== undefined) fail(`--${kebab(name)}: this command has no such option`)
  }
  const file = flags.config ?? environment[variableOf('config')]
  const path = typeof file === 'string' && file !== '' ? trimSetting(CONFIG, file, warn) : undefined
  const fromFile = path === undefined ? new Map() : readConfigFile(path, spec.fileSettings)
  const values = new Map<string, SettingValue>()
  for (const setting of settings) {
    const { name } = setting
    const isFlagOnly = spec.flags.includes(setting)
    const variable = isFlagOnly ? undefined : environment[variableOf(name)]
    const [value, source] =
      flags[name] !== undefined
        ? [flags[name], `--${kebab(name)}`]
        : variable !== undefined && variable !== ''
          ? [variable, variableOf(name)]
          : [fromFile.get(name), `${name} in ${path}`]
    // What is for one call may be a part of a key, or text for others: it stays as it is.
    const isText = typeof value === 'string' && !isFlagOnly
    const parsed = parseValue(
      setting,
      isText ? trimSetting(setting, value, warn, source) : value,
      source
    )
    if (parsed !== undefined) values.set(name, parsed)
  }
  return values
}

const CONFIG: Setting = { name: 'config', kind: 'text', help: '', isPath: true }

/**
 * A setting without what env files, editors and shells leave around it: white space, a carriage
 * return, quotes. A file or directory that exists under the literal name is what is meant.
 */
function trimSetting(
  { name, isPath }: Setting,
  text: string,
  warn: Sources['warn'] = () => {},
  source = name
): string {
  const trimmed = text.trim()
  const clean = /^(["'])(.*)\1$/.exec(trimmed)?.[2] ?? trimmed
  if (/\p{Cc}/u.test(clean)) {
    fail(`${source}: has a control character: ${JSON.stringify(clean)}`)
  }
  if (clean === text || isPath !== true || !existsSync(text)) return clean
  warn(
    `${source}: ${JSON.stringify(text)} exists and is used; rename it to ${JSON.stringify(clean)}`
  )
  return text
}

/** The value in the form of its kind; text is what flags and environment bring. */
function parseValue(setting: Setting, value: unknown, source: string): SettingValue | undefined {
  if (value === undefined) return undefined
  const problem = findTypeProblem(setting, value)
  if (problem !== undefined) fail(`${source}: ${problem}`)
  switch (setting.kind) {
    case 'switch':
      if (setting.choices?.includes(value as string)) return value as string
      return value === true || value === 'true' || value === '1'
    case 'list':
      return (Array.isArray(value) ? (value as string[]) : [String(value)])
        .flatMap((item) => item.split(','))
        .map((item) => item.trim())
    case 'count':
      return parseCount(String(value), source)
    case 'duration':
      return typeof value === 'number' ? value : parseTime(String(value), source)
    default:
      return String(value)
  }
}

/** Why `value` cannot be one of its kind, from its type alone; undefined if it may be. */
function findTypeProblem(setting: Setting, value: unknown): string | undefined {
  const { kind, choices, mayBeEmpty } = setting
  const isText = typeof value === 'string'
  switch (kind) {
    case 'switch':
      if (typeof value === 'boolean') return undefined
      return ['true', 'false', '1', '0', ...(choices ?? [])].includes(value as string)
        ? undefined
        : `must be ${['true', 'false', ...(choices ?? [])].join(' or ')}`
    case 'list':
      if (isText) return undefined
      return Array.isArray(value) && value.every((item) => typeof item === 'string')
        ? undefined
        : 'must be text or a list of texts'
    case 'count':
      return isText || typeof value === 'number' ? undefined : 'must be a number'
    case 'duration':
      return isText || typeof value === 'number' ? undefined : 'must be a time'
    case 'choice':
      return isText && choices?.includes(value)
        ? undefined
        : `must be one of ${choices?.join(', ')}`
    default:
      if (!isText) return 'must be text'
      return mayBeEmpty !== true && value.trim() === '' ? 'is empty' : undefined
  }
}

/** JSON has numbers and booleans of its own: text in their place is a mistake. */
function findJsonTypeProblem(setting: Setting, value: unknown): string | undefined {
  if (typeof value === 'string') {
    if (setting.kind === 'count') return 'must be a number'
    if (setting.kind === 'switch' && setting.choices?.includes(value) !== true) {
      return 'must be true or false, without quotes'
    }
  }
  return findTypeProblem(setting, value)
}

function parseCount(text: string, source: string): number {
  const count = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN
  return Number.isSafeInteger(count) ? count : fail(`${source}: not a whole number: ${text}`)
}

function parseTime(text: string, source: string): number {
  return parseDuration(text) ?? fail(`${source}: not a time as in 500ms, 10s, 5m or 1h30m: ${text}`)
}

/** What stands in `file`: only names in `known`, each with a value of its kind. */
function readConfigFile(
  file: string,
  fileSettings: readonly Setting[]
): ReadonlyMap<string, unknown> {
  const value = parseJson(readTextFile('config', file, CONFIG_BYTES_MAX), `config: ${file}`)
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    fail(`config: ${file} does not hold a JSON object`)
  }
  for (const [name, item] of Object.entries(value)) {
    const setting = fileSettings.find((candidate) => candidate.name === name)
    if (setting === undefined) fail(`config: ${file} has an unknown setting ${name}`)
    const problem = findJsonTypeProblem(setting, item)
    if (problem !== undefined) fail(`${name} in ${file}: ${problem}`)
  }
  return new Map(Object.entries(value))
}

/** A flag names a file; the environment may hold the key itself. */
export function readClusterKey(
  values: SettingValues,
  { flags, environment }: Sources
): string | undefined {
  const key = environment.KEYMESH_CLUSTER_KEY
  if (flags.clusterKeyFile === undefined && key !== undefined && key !== '') {
    if ((environment.KEYMESH_CLUSTER_KEY_FILE ?? '') === '') return key.trim()
    fail('give either KEYMESH_CLUSTER_KEY or KEYMESH_CLUSTER_KEY_FILE')
  }
  const file = values.get('clusterKeyFile') as string | undefined
  return file === undefined ? undefined : readSecret('cluster-key-file', file)
}

/** The cause of InvalidOptions where a file does not exist or is empty: both may change. */
class MissingFile extends Error {
  override readonly name = 'MissingFile'
}

export const isMissingFile = (error: unknown): boolean =>
  error instanceof InvalidOptions && error.cause instanceof MissingFile

/** The one line of a file. Throws InvalidOptions. */
export function readSecret(name: string, file: string): string {
  const text = readTextFile(name, file, SECRET_BYTES_MAX).trim()
  if (text === '') {
    const message = `${name}: ${file} is empty`
    throw new InvalidOptions(message, { cause: new MissingFile(message) })
  }
  return text
}

function readTextFile(name: string, file: string, bytesMax: number): string {
  let bytes: Uint8Array
  try {
    bytes = readSmallFile(file, bytesMax)
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    const isMissing = cause instanceof Error && 'code' in cause && cause.code === 'ENOENT'
    const message = `${name}: cannot read ${file}: ${reason}`
    throw new InvalidOptions(message, {
      cause: isMissing ? new MissingFile(reason, { cause }) : cause
    })
  }
  return decodeTextFile(bytes, `${name}: ${file}`)
}

export function kebab(name: string): string {
  return name.replace(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)
}

export function variableOf(name: string): string {
  return `KEYMESH_${kebab(name).replace(/-/g, '_').toUpperCase()}`
}

/** A file or a directory. */
export function path(name: string, value: string, help: string): Setting {
  return { ...setting(name, value, help), isPath: true }
}

export function setting(name: string, value: string, help: string): Setting {
  return { name, kind: 'text', value, help }
}

/** Any text: the beginning of keys, for example. */
export function anyText(name: string, value: string, help: string): Setting {
  return { ...setting(name, value, help), mayBeEmpty: true }
}

export function list(name: string, value: string, help: string): Setting {
  return { name, kind: 'list', value, help: `${help}; repeatable` }
}

export function count(name: string, value: string, help: string): Setting {
  return { name, kind: 'count', value, help }
}

export function duration(name: string, help: string): Setting {
  return { name, kind: 'duration', value: 'TIME', help }
}

export function choice(name: string, choices: readonly string[], help: string): Setting {
  return { name, kind: 'choice', value: choices.join('|'), help, choices }
}

/** `choices`: what it can be beside on and off, as text after the flag. */
export function flag(name: string, help: string, choices?: readonly string[]): Setting {
  return { name, kind: 'switch', help, ...(choices === undefined ? {} : { choices }) }
}

function fail(message: string): never {
  throw new InvalidOptions(message)
}

/** How long a pipe may take to say all of it. */
const PIPE_MS_MAX = 5_000
const PIPE_POLL_MS = 20

/**
 * A file that is small, whole; a pipe, too, as shells make them for what a command says. Throws an
 * Error that says why it cannot be read: it may have no end, or say nothing.
 */
export function readSmallFile(file: string, bytesMax: number, pipeMsMax = PIPE_MS_MAX): Uint8Array {
  // Else the open of a pipe that nobody writes to would never return.
  const descriptor = fs.openSync(file, fs.constants.O_RDONLY | fs.constants.O_NONBLOCK)
  try {
    const bytes = new Uint8Array(bytesMax + 1)
    const deadline = performance.now() + pipeMsMax
    let length = 0
    while (length <= bytesMax) {
      const read = readSome(descriptor, bytes.subarray(length))
      if (read === 0) return bytes.subarray(0, length)
      if (read === 'later' && performance.now() >= deadline) {
        throw new Error(`it has no end after ${pipeMsMax} ms`)
      }
      if (read === 'later') sleepSync()
      else length += read
    }
    throw new Error(`it is over ${bytesMax} bytes`)
  } finally {
    fs.closeSync(descriptor)
  }
}

function readSome(descriptor: number, into: Uint8Array): number | 'later' {
  try {
    return fs.readSync(descriptor, into)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'EAGAIN') return 'later'
    throw error
  }
}

/** Nothing else runs yet that it could hold up. */
function sleepSync(): void {
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, PIPE_POLL_MS)
}

// Text files that people write: UTF-8, with or without a byte order mark.

/**
 * The text of a file, without its byte order mark. Throws InvalidOptions for another encoding, with
 * the place of the first byte that is not UTF-8.
 */
export function decodeTextFile(bytes: Uint8Array, source: string): string {
  const fault = findEncodingError(bytes)
  if (fault !== undefined) throw new InvalidOptions(`${source} ${fault}; save it as UTF-8`)
  return stripByteOrderMark(utf8Text(bytes) ?? '')
}

/** Reads JSON. Throws InvalidOptions with the line, the column and the cause. */
export function parseJson(text: string, source: string): unknown {
  const fault = findJsonError(text)
  if (fault !== undefined) throw new InvalidOptions(`${source} ${fault}`)
  return JSON.parse(text)
}
