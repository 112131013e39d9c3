import { readdirSync, readFileSync } from 'node:fs'
import type { Page } from '../support/pages.ts'

// The info string of a code block decides how test/processes/docs tests it:
// - `ts` is compiled and run. It must print the `text output` block that follows it, or nothing.
// - `sh` has commands that must succeed. Indented lines continue a command.
// - `console` has commands after `$ `, each followed by its output. `…` matches any text.
// - `sh long=NAME` and `console long=NAME` need their own nodes; see SCENARIOS.
// - `ts`, `tsx` and `html` with `file=NAME` are the files of the tutorial, which its commands use.
// - `ts fragment` is compiled but not run. `ts declaration` is generated from the sources.
// - `text diagram` is not code.
// npm commands, and blocks that use docker, kubectl or sudo, are checked but not run.

/** The blocks that long tests run. */
export const SCENARIOS = [
  'dev',
  'load-test',
  'form',
  'first-status',
  'can-stop',
  'scrape',
  'add',
  'moves',
  'drain',
  'degraded',
  'usage',
  'replace',
  'tuning',
  'recover',
  'redis-cli',
  'web-application',
  's3-node',
  's3-clients',
  'users',
  'tls',
  'enable-auth',
  'change-users',
  'audit',
  'tables',
  'lost-tokens',
  'export',
  'backup',
  'restore',
  'names',
  'history',
  'standby',
  'standby-lag',
  'copy',
  'tutorial'
] as const

const FENCE = /^([ \t]*)(```+|~~~+)([^\n]*)\n(.*?)^[ \t]*\2$/gms

export interface Example {
  /** The page and line. */
  readonly location: string
  readonly kind:
    | 'program'
    | 'commands'
    | 'scenario'
    | 'privileged'
    | 'fragment'
    | 'declaration'
    | 'diagram'
    | 'untested'
  readonly info: string
  readonly code: string
  /** What a program must print. */
  output: string
}

export interface Command {
  line: string
  /** Undefined if the page does not show the output. */
  output: string | undefined
}

/** README.md comes first, because its output is that of an empty cluster. */
export function readManual(): Page[] {
  const names = readdirSync('docs', { encoding: 'utf8', recursive: true }).filter((name) =>
    name.endsWith('.md')
  )
  const paths = [
    'README.md',
    'CONTRIBUTING.md',
    'SECURITY.md',
    ...names.sort().map((name) => `docs/${name}`)
  ]
  return paths.map((path) => ({ path, text: readFileSync(path, 'utf8') }))
}

export function parseExamples({ path, text }: Page): Example[] {
  const examples: Example[] = []
  for (const match of text.matchAll(FENCE)) {
    const [, indent = '', , info = '', body = ''] = match
    const code = body.replace(new RegExp(`^${indent}`, 'gm'), '')
    const previous = examples.at(-1)
    if (info === 'text output' && previous?.kind === 'program' && previous.output === '') {
      previous.output = code
    } else {
      const location = `${path}:${text.slice(0, match.index).split('\n').length}`
      examples.push({ location, kind: classify(path, info, code), info, code, output: '' })
    }
  }
  return examples
}

function classify(path: string, info: string, code: string): Example['kind'] {
  if (info === 'ts') return 'program'
  if (info === 'ts fragment') return 'fragment'
  if (info === 'ts declaration' && path.startsWith('docs/reference/')) return 'declaration'
  if (/^(tsx?|html) file=/.test(info) && path === 'docs/tutorial.md') return 'scenario'
  if (info === 'js long=web-application') return 'scenario'
  if (info === 'text diagram') return 'diagram'
  const [language, tag] = info.split(' ')
  if (language !== 'sh' && !(language === 'console' && code.startsWith('$ '))) return 'untested'
  if (tag === undefined) return /^\s*(docker|kubectl|sudo) /m.test(code) ? 'privileged' : 'commands'
  return SCENARIOS.some((name) => tag === `long=${name}`) ? 'scenario' : 'untested'
}

export function parseCommands({ info, code }: Example): Command[] {
  const hasOutput = info.startsWith('console')
  const commands: Command[] = []
  for (const line of code.trimEnd().split('\n')) {
    const last = commands.at(-1)
    if (last !== undefined && !last.output && line.startsWith(' ')) last.line += `\n${line}`
    else if (!hasOutput) commands.push({ line, output: undefined })
    else if (line.startsWith('$ ')) commands.push({ line: line.slice(2), output: '' })
    else if (last !== undefined) last.output += `${line}\n`
  }
  return commands
}

/** `…` matches any text within a line or, on a line of its own, any number of lines. */
export function outputPattern(output: string): RegExp {
  const lines = output
    .trim()
    .split('\n')
    .map((line) => line.replace(/[\\^$.*+?()[\]{}|]/g, '\\$&'))
    .map((line) => (line === '…' ? '(.*\\n)*.*' : line.replaceAll('…', '.*')))
  return new RegExp(`^${lines.join('\\n')}\\n*$`)
}
