import { existsSync, readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { errorCode, errorMessage } from '../../../base/platform/errors.ts'
import { InvalidOptions } from '../../../node/options.ts'
import { unquote } from '../../../node/setting-text.ts'

export type Environment = Readonly<Record<string, string | undefined>>

/** A nested setting has a name such as `s3.addressing_style`. */
type Section = Map<string, string>

export interface AwsProfile {
  readonly name: string
  readonly settings: ReadonlyMap<string, string>
}

const UTF_16_MARKS: Readonly<Record<string, string>> = { fffe: 'utf-16le', feff: 'utf-16be' }

/** Reads the selected profile from the shared files of the AWS tools. Throws InvalidOptions. */
export function readProfile(environment: Environment): AwsProfile {
  const pathOf = (variable: string, file: string): string =>
    expandHome(environment[variable] || `~/.aws/${file}`, environment)
  const configPath = pathOf('AWS_CONFIG_FILE', 'config')
  const keysPath = pathOf('AWS_SHARED_CREDENTIALS_FILE', 'credentials')
  const name = environment.AWS_PROFILE || environment.AWS_DEFAULT_PROFILE || 'default'
  // A service may have no access to its home directory. With keys of its own, it needs none.
  const { AWS_ACCESS_KEY_ID, AWS_CONFIG_FILE, AWS_SHARED_CREDENTIALS_FILE } = environment
  const isOptional = AWS_ACCESS_KEY_ID && !AWS_CONFIG_FILE && !AWS_SHARED_CREDENTIALS_FILE
  if (isOptional && name === 'default' && ![configPath, keysPath].some(existsSync))
    return { name, settings: new Map() }
  const config = readSections(configPath)
  const own = config.get(`profile ${name}`) ?? (name === 'default' ? config.get(name) : undefined)
  const keys = readSections(keysPath).get(name)
  // Its endpoint would be ignored, and the requests sent to AWS.
  if (own === undefined && config.has(name))
    throw new InvalidOptions(`the section [${name}] of ${configPath} must be [profile ${name}]`)
  if (name !== 'default' && own === undefined && keys === undefined)
    throw new InvalidOptions(`the AWS profile "${name}" is not in ${configPath} or ${keysPath}`)
  const services = own?.has('services') ? config.get(`services ${own.get('services')}`) : []
  if (services === undefined)
    throw new InvalidOptions(`${configPath} has no section [services ${own?.get('services')}]`)
  return { name, settings: new Map([...(own ?? []), ...services, ...(keys ?? [])]) }
}

export const expandHome = (path: string, { HOME }: Environment): string =>
  path.replace(/^~(?=\/)/, () => HOME || homedir())

/** Accepts UTF-8, and the UTF-16 that PowerShell writes. */
export function readAwsFile(path: string): string {
  const bytes = readFileSync(path)
  return new TextDecoder(UTF_16_MARKS[bytes.toString('hex', 0, 2)]).decode(bytes)
}

/** The quotes of a command belong to the shell. */
const settingOf = (name: string, text: string): string =>
  name.toLowerCase() === 'credential_process' ? text : unquote(text)

function readSections(path: string): ReadonlyMap<string, Section> {
  const sections = new Map<string, Section>()
  let section: Section | undefined
  let parent: { readonly name: string; readonly indent: number } | undefined
  for (const [index, raw] of readText(path)
    .split(/\r\n?|\n/)
    .entries()) {
    const line = raw.replace(/(^|\s|(?<=^\s*\[[^\]]*\]))[#;].*/s, '').trim()
    if (line === '') continue
    const title = /^\[\s*(.*?)\s*\]$/.exec(line)?.[1]?.replace(/\s+/, ' ').replace(/["']/g, '')
    if (title !== undefined) {
      section = sections.get(title) ?? new Map()
      sections.set(title, section)
      parent = undefined
      continue
    }
    const [, name, value = ''] = /^([^=:]+?)\s*[=:]\s*(.*)$/.exec(line) ?? []
    // The line is not quoted, because it may be a secret key.
    if (name === undefined || section === undefined)
      throw new InvalidOptions(`line ${index + 1} of ${path} is not NAME = VALUE in a [section]`)
    const indent = raw.search(/\S/)
    if (parent !== undefined && indent <= parent.indent) parent = undefined
    if (value === '') parent ??= { name, indent }
    else
      section.set((parent ? `${parent.name}.${name}` : name).toLowerCase(), settingOf(name, value))
  }
  return sections
}

function readText(path: string): string {
  try {
    return readAwsFile(path)
  } catch (cause) {
    if (['ENOENT', 'ENOTDIR'].includes(errorCode(cause))) return ''
    throw new InvalidOptions(`cannot read ${path}: ${errorMessage(cause)}`, { cause })
  }
}
