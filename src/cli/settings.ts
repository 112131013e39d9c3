import { existsSync } from 'node:fs'
import { splitList } from '../base/platform/comma-list.ts'
import { errorCode, errorMessage } from '../base/platform/errors.ts'
import { parseDuration } from '../base/platform/units.ts'
import { InvalidOptions, MissingFile } from '../node/options.ts'
import { cleanPath, firstLine, unquote } from '../node/setting-text.ts'
import { decodeTextFile, parseJson, readSmallFile } from './text-files.ts'

const CONFIG_BYTES_MAX = 1024 * 1024
/** The size limit of a key or token file. A bearer token must fit into an HTTP header. */
const SECRET_BYTES_MAX = 16 * 1024
/** Variables that the configuration file does not have. */
const VARIABLE_ONLY = [
  'config',
  'clusterKey',
  'token',
  'supervised',
  'lockKey',
  'lockToken',
  'testSeed'
]
/** Kubernetes sets these for each service whose name begins with `keymesh`. */
const FOREIGN_VARIABLE = /_(SERVICE_HOST|SERVICE_PORT(_\w+)?|PORT(_\d+_\w+)?)$/

export const CONFIG = path(
  'config',
  'FILE',
  'JSON file with settings; write their names in camelCase'
)

type SettingKind = 'text' | 'texts' | 'list' | 'count' | 'switch' | 'choice' | 'duration'

export interface Setting {
  /** The camelCase name used in the configuration file. The flag is its kebab-case form. */
  readonly name: string
  readonly kind: SettingKind
  /** The placeholder after the flag in the help, such as FILE. */
  readonly value?: string
  readonly help: string
  readonly choices?: readonly string[]
  /** Allows an empty or blank value. */
  readonly mayBeEmpty?: true
  readonly isPath?: true
  /** The name of a setting that must not be given as a flag together with this one. */
  readonly excludes?: string
}

/** A parsed value. Counts and durations (in ms) are numbers, and switches are booleans. */
type SettingValue = string | readonly string[] | boolean | number
export type SettingValues = ReadonlyMap<string, SettingValue>

/** `flags` is keyed by camelCase names. */
export interface Sources {
  readonly flags: Readonly<Record<string, unknown>>
  readonly environment: Readonly<Record<string, string | undefined>>
  readonly warn?: (message: string) => void
}

export interface OptionSpec {
  /** May come from a flag, the environment or the configuration file. */
  readonly settings: readonly Setting[]
  /** Options read only from flags, so that a stray environment variable cannot alter a write. */
  readonly flags: readonly Setting[]
  /** Everything that the configuration file may contain; all commands share one file. */
  readonly fileSettings: readonly Setting[]
}

/** Flags override the environment, which overrides the `--config` file. Throws InvalidOptions. */
export function resolveSettings(sources: Sources, spec: OptionSpec): SettingValues {
  const { flags, environment, warn } = sources
  const settings = [...spec.settings, ...spec.flags]
  for (const [name, value] of Object.entries(flags)) {
    const isKnown = name === 'config' || settings.some((setting) => setting.name === name)
    if (!isKnown && value !== undefined) fail(`--${kebab(name)}: this command has no such option`)
  }
  const file = flags.config ?? readVariable(environment, 'config')
  const path = typeof file === 'string' && file !== '' ? trimSetting(CONFIG, file, warn) : undefined
  const fromFile = path === undefined ? new Map() : readConfigFile(path, spec.fileSettings)
  const values = new Map<string, SettingValue>()
  for (const setting of settings) {
    const { name, excludes } = setting
    if (excludes !== undefined && flags[name] !== undefined && flags[excludes] !== undefined)
      fail(`--${kebab(name)} cannot be combined with --${kebab(excludes)}`)
    const isFlagOnly = spec.flags.includes(setting)
    const variable = isFlagOnly ? undefined : readVariable(environment, name)
    const [value, source] =
      flags[name] !== undefined
        ? [flags[name], `--${kebab(name)}`]
        : variable !== undefined
          ? [variable, variableOf(name)]
          : [fromFile.get(name), `${name} in ${path}`]
    // Do not trim flag-only options such as --prefix, because the spaces may be part of a key.
    const trim = (item: unknown): unknown =>
      typeof item === 'string' && !isFlagOnly ? trimSetting(setting, item, warn, source) : item
    const isPaths = setting.isPath && Array.isArray(value)
    const parsed = parseValue(setting, isPaths ? value.map(trim) : trim(value), source)
    if (parsed !== undefined) values.set(name, parsed)
  }
  return values
}

/** Warns of each `KEYMESH_*` variable that no command reads, because it may be a typo. */
export function warnOfUnknownVariables(
  { environment, warn }: Sources,
  settings: readonly Setting[]
): void {
  const known = new Set([...settings.map(({ name }) => name), ...VARIABLE_ONLY].map(variableOf))
  for (const [name, value] of Object.entries(environment)) {
    if (value && name.startsWith('KEYMESH_') && !known.has(name) && !FOREIGN_VARIABLE.test(name))
      warn?.(`${name} is not a setting, and is ignored; "keymesh start --help" lists the settings`)
  }
}

/**
 * A value of only white space and quotes counts as unset, unless it is the name of an existing
 * file.
 */
function readVariable(environment: Sources['environment'], name: string): string | undefined {
  const text = environment[variableOf(name)] ?? ''
  return unquote(text) !== '' || existsSync(text) ? text : undefined
}

function trimSetting(
  { name, kind, isPath }: Setting,
  text: string,
  warn: Sources['warn'] = () => {},
  source = name
): string {
  if (isPath) return cleanPath(source, text, existsSync, warn)
  const clean = unquote(kind === 'list' ? text.replace(/\s*,\s*/g, ',') : text)
  if (/\p{Cc}/u.test(clean)) fail(`${source}: has a control character: ${firstLine(clean)}`)
  if (/\s#/.test(clean)) warn(`${source}: seems to end with a comment, which is part of the value`)
  return clean
}

/** Converts a value to the type of its setting. Flags and variables arrive as strings. */
function parseValue(setting: Setting, value: unknown, source: string): SettingValue | undefined {
  if (value === undefined) return undefined
  const problem = findTypeProblem(setting, value)
  if (problem !== undefined) fail(`${source}: ${problem}`)
  if (setting.choices?.includes(value as string)) return value as string
  switch (setting.kind) {
    case 'switch':
      return value === true || value === 'true' || value === '1'
    case 'list':
      return Array.isArray(value) && value.length === 0 ? [] : parseList(String(value), source)
    case 'texts':
      return value as readonly string[]
    case 'count':
      return parseCount(String(value), source)
    case 'duration':
      return typeof value === 'number' ? value : parseTime(String(value), source)
    default:
      return String(value)
  }
}

function findTypeProblem(setting: Setting, value: unknown): string | undefined {
  const { kind, choices, mayBeEmpty } = setting
  const isText = typeof value === 'string'
  switch (kind) {
    case 'switch':
      if (typeof value === 'boolean') return undefined
      return ['true', 'false', '1', '0', ...(choices ?? [])].includes(value as string)
        ? undefined
        : `must be ${['true', 'false', ...(choices ?? [])].join(' or ')}`
    case 'texts':
    case 'list':
      if (isText) return undefined
      return Array.isArray(value) && value.every((item) => typeof item === 'string')
        ? undefined
        : 'must be text or a list of strings'
    case 'count':
      return isText || typeof value === 'number' ? undefined : 'must be a number'
    case 'duration':
      return isText || typeof value === 'number'
        ? undefined
        : 'must be a duration such as "10s", or a number of milliseconds'
    case 'choice':
      return isText && choices?.includes(value)
        ? undefined
        : `must be one of ${choices?.join(', ')}`
    default:
      if (!isText) return 'must be text'
      return mayBeEmpty !== true && value.trim() === '' ? 'is empty' : undefined
  }
}

/** Like `findTypeProblem`, but also rejects quoted numbers and booleans, for the JSON file. */
function findJsonTypeProblem(setting: Setting, value: unknown): string | undefined {
  if (typeof value === 'string' && setting.choices?.includes(value) !== true) {
    if (setting.kind === 'count') return 'must be a number'
    if (setting.kind === 'switch') {
      return 'must be true or false, without quotes'
    }
  }
  return findTypeProblem(setting, value)
}

function parseList(text: string, source: string): readonly string[] {
  const items = splitList(text)
  return items.length > 0 ? items : fail(`${source}: is empty`)
}

function parseCount(text: string, source: string): number {
  const count = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN
  return Number.isSafeInteger(count)
    ? count
    : fail(`${source}: must be a whole number, not ${text}`)
}

function parseTime(text: string, source: string): number {
  return (
    parseDuration(text) ??
    fail(`${source}: must be a duration such as 500ms, 10s, 5m or 1h30m, not ${text}`)
  )
}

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

/**
 * Reads a secret from its file or its environment variable; the flag for the file takes precedence.
 * There is no flag for the secret itself, because `ps` would show it.
 */
export function readSecretSetting(
  name: 'clusterKey' | 'token',
  values: SettingValues,
  { flags, environment }: Sources
): string | undefined {
  const fileSetting = `${name}File`
  const secret = readVariable(environment, name)
  if (flags[fileSetting] === undefined && secret !== undefined) {
    if (readVariable(environment, fileSetting) === undefined) return unquote(secret)
    fail(`set either ${variableOf(name)} or ${variableOf(fileSetting)}, not both`)
  }
  const file = values.get(fileSetting) as string | undefined
  return file === undefined ? undefined : unquote(readSecret(kebab(fileSetting), file))
}

/** Returns the trimmed content of the file. Throws InvalidOptions. */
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
    const reason = errorMessage(cause)
    const isMissing = errorCode(cause) === 'ENOENT'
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

export function path(name: string, value: string, help: string): Setting {
  return { ...setting(name, value, help), isPath: true }
}

export function setting(name: string, value: string, help: string): Setting {
  return { name, kind: 'text', value, help }
}

export function anyText(name: string, value: string, help: string): Setting {
  return { ...setting(name, value, help), mayBeEmpty: true }
}

export function list(name: string, value: string, help: string): Setting {
  return { name, kind: 'list', value, help: `${help}; repeatable` }
}

/** A repeatable flag. Unlike those of `list`, its values are neither split nor trimmed. */
export function texts(name: string, value: string, help: string): Setting {
  return { ...list(name, value, help), kind: 'texts' }
}

export function count(name: string, value: string, help: string): Setting {
  return { name, kind: 'count', value, help }
}

export function duration(name: string, help: string): Setting {
  return { name, kind: 'duration', value: 'TIME', help }
}

export function choice(name: string, choices: readonly string[], help: string): Setting {
  return { name, kind: 'choice', value: 'LEVEL', help, choices }
}

/** A boolean switch. `choices` lists other values that it accepts, as in `--bootstrap auto`. */
export function flag(name: string, help: string, choices?: readonly string[]): Setting {
  return { name, kind: 'switch', help, ...(choices === undefined ? {} : { choices }) }
}

function fail(message: string): never {
  throw new InvalidOptions(message)
}

/** Reads the token or key for a second cluster, whose flags begin with `side`. */
export function readCredentials(values: SettingValues, side: 'from' | 'to') {
  const names = [`${side}TokenFile`, `${side}ClusterKeyFile`]
  const flagOf = (name: string): string => `--${kebab(name)}`
  if (names.every((name) => values.has(name)))
    throw new InvalidOptions(`specify either ${names.map(flagOf).join(' or ')}, not both`)
  const [token, clusterKey] = names.map((name) =>
    values.has(name) ? unquote(readSecret(flagOf(name), String(values.get(name)))) : undefined
  )
  return { token, clusterKey }
}
