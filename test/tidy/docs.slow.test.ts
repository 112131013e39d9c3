import { spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import {
  outputPattern,
  parseCommands,
  parseExamples,
  readManual,
  SCENARIOS
} from '../docs/examples.ts'
import { GENERATORS, regenerate } from '../docs/reference.ts'
import { brokenAnchors } from '../support/pages.ts'
import { FOLDERS, SUBFOLDERS } from './layers.ts'
import { filesUnder } from './source.ts'

// Checks the manual without a cluster. test/processes/docs runs its examples.

const pages = readManual()
const examples = pages.flatMap(parseExamples)
const manual = pages.map(({ text }) => text).join('\n')
const { scripts, version } = JSON.parse(readFileSync('package.json', 'utf8'))

function findAll(pattern: RegExp, text = manual): string[] {
  const matches = [...text.matchAll(pattern)].map(([, group = '']) => group)
  expect(matches, `nothing matches ${pattern}`).not.toEqual([])
  return matches
}

test('the generated sections are up to date', () => {
  for (const { path, text } of pages) {
    expect(text, `${path} is outdated; run "npm run docs"`).toBe(regenerate(text))
  }
  const sections = findAll(/^<!-- generated: (\S+) -->.*?<!-- end generated -->/gms)
  expect(sections.sort()).toEqual(Object.keys(GENERATORS).sort())
})

test('a test covers every code block', () => {
  const untested = examples.filter(({ kind }) => kind === 'untested')
  expect(untested, 'test/docs/examples.ts lists the kinds of block').toEqual([])
  const scenarios = examples.flatMap(({ info }) => info.split(' long=').slice(1))
  expect(new Set(scenarios)).toEqual(new Set(SCENARIOS))
})

test('every shell command has valid syntax', () => {
  for (const example of examples.filter(({ info }) => /^(sh|console)/.test(info))) {
    const lines = parseCommands(example).map(({ line }) => line)
    const result = spawnSync('bash', ['-n'], { input: lines.join('\n'), encoding: 'utf8' })
    expect(result, example.location).toMatchObject({ status: 0, stderr: '' })
  }
})

test('the scripts and files that the manual names exist', () => {
  expect(findAll(/npm run (?:--silent )?([\w:-]*\w)/g).filter((name) => !scripts[name])).toEqual([])
  const files = findAll(/(cluster\/deploy\/(?!secrets)[\w.]*\w)/g)
  expect(files.filter((path) => !existsSync(path))).toEqual([])
  expect(new Set(findAll(/keymesh-([\d.]+)(?:\.tgz|-linux)/g))).toEqual(new Set([version]))
})

test('the manual runs no build script that is only a module', () => {
  const paths = manual.match(/(?<=node )scripts\/[\w-]+\.js/g) ?? []
  expect(paths.filter((path) => /^export /m.test(readFileSync(path, 'utf8')))).toEqual([])
})

test('the scripts and benchmarks that any file names exist', () => {
  const paths = ['src', 'test', 'bench', 'cluster'].flatMap((folder) => filesUnder(folder))
  const code = paths.filter((path) => /\.(ts|md)$/.test(path) && !path.startsWith('test/tidy/'))
  // A command in a comment may continue on the next line.
  const text = [manual, ...code.map((path) => readFileSync(path, 'utf8'))]
    .join('\n')
    .replace(/\n *(\/\/|\*) /g, ' ')
  const named = findAll(/npm run (?:--silent )?([a-z][\w:-]*\w)/g, text)
  expect(named.filter((name) => !scripts[name])).toEqual([])
  const benchmarks = findAll(/^ {2}'?([\w:]+)'?: \{/gm, readFileSync('bench/run.ts', 'utf8'))
  const measured = findAll(/npm run bench -- ([a-z][\w:]*\w)/g, text)
  expect(measured.filter((name) => !benchmarks.includes(name))).toEqual([])
})

test('the architecture lists the folders in the order of their imports', () => {
  const page = readFileSync('docs/contributing/architecture.md', 'utf8')
  const rows = [...page.matchAll(/^\| `(\w+)` \| (.+) \|$/gm)]
  expect(rows.map(([, folder]) => folder)).toEqual(FOLDERS.flat())
  for (const [, folder = '', contents = ''] of rows) {
    const levels = SUBFOLDERS[folder] ?? []
    const names = [...contents.matchAll(/`([\w-]+)`/g)].map(([, name = '']) => name)
    const listed = names.filter((name) => levels.flat().includes(name))
    expect(listed.toSorted(), folder).toEqual(levels.flat().sort())
    const ranks = listed.map((name) => levels.findIndex((level) => level.includes(name)))
    expect(ranks, folder).toEqual(ranks.toSorted((a, b) => a - b))
  }
})

test('no page contains the markers of a merge conflict', () => {
  expect(manual.match(/^(<{7}|>{7}) .*/gm)).toBeNull()
})

test('the source files that the manual names exist', () => {
  const paths = findAll(/`([\w-]+\/[\w./-]+\.ts)`/g)
  expect(paths.filter((path) => !existsSync(path) && !existsSync(`src/${path}`))).toEqual([])
})

test('the folders that the manual names exist', () => {
  // Key prefixes and the folders of a data directory look alike, but begin with other names.
  const roots = ['src', 'test', 'bench', 'cluster', 'scripts', 'docs', ...FOLDERS.flat()]
  const paths = findAll(/`([\w/-]+\/|(?:src|test)\/[\w/-]+)`/g).filter((path) =>
    roots.some((root) => path.startsWith(`${root}/`))
  )
  expect(paths.filter((path) => !existsSync(path) && !existsSync(`src/${path}`))).toEqual([])
})

test('the pages and sections that messages, comments and alerts name exist', () => {
  const text = ['src', 'cluster']
    .flatMap((folder) => filesUnder(folder))
    .map((path) => readFileSync(path, 'utf8'))
    .join('\n')
  expect(findAll(/\b(docs\/[\w/-]+\.md)/g, text).filter((path) => !existsSync(path))).toEqual([])
  for (const reference of findAll(/"([^"\n]+" in docs\/[\w/-]+\.md)/g, text)) {
    const [heading, path = ''] = reference.split('" in ')
    expect(readFileSync(path, 'utf8'), reference).toContain(`# ${heading}\n`)
  }
})

// Messages, alerts and deployment files of a release stay in use after the manual has changed.
test.each([
  ['docs/deployment.md', undefined],
  ['docs/errors.md', undefined],
  ['docs/repairing-a-cluster.md', 'Restoring disk snapshots'],
  ['docs/standby.md', undefined]
])('%s, which a release names, still exists', (path, heading) => {
  expect(readFileSync(path, 'utf8')).toContain(heading ? `# ${heading}\n` : '# ')
})

test('docs/performance.md measures the load test of the README', () => {
  const loadTests = examples.filter(({ info }) => info.endsWith(' long=load-test'))
  const [readme, measured] = loadTests.flatMap(parseCommands)
  expect(measured?.line).toBe(readme?.line)
  expect(measured?.output).toMatch(/^\S+ requests in .* read\n$/m)
})

test('the rates of the README are those of the plot', () => {
  const rates = findAll(/(?<=\| )([\d,]+) \|/g, readFileSync('README.md', 'utf8'))
  const plotted = findAll(/label: ([\d,]+)/g, readFileSync('docs/images/ycsb.svg', 'utf8'))
  expect(plotted).toEqual(expect.arrayContaining(rates))
})

test('the metrics that the manual names exist', () => {
  const reference = readFileSync('docs/reference/metrics.md', 'utf8')
  const metrics = findAll(/`(keymesh_\w+)/g, reference.slice(reference.indexOf('\n## ')))
  const named = findAll(/\b(keymesh_\w+?)(?:_bucket)?\b(?!\*)/g)
  expect(named.filter((name) => !metrics.includes(name))).toEqual([])
})

test('the documented log messages exist', () => {
  const source = filesUnder('src')
    .map((path) => readFileSync(path, 'utf8'))
    .join()
  const cells = findAll(/^\| ([^|]+) \| (?:info|warn|error|fatal)\b/gm)
  const messages = findAll(/`([^`]+)`/g, cells.join())
  expect(messages.filter((message) => !source.includes(`'${message}'`))).toEqual([])
})

test.each([
  '',
  'js',
  'text',
  'text output',
  'console',
  'sh long=unknown',
  'ts declaration',
  'ts file=a'
])('a block with the info string "%s" counts as untested', (info) => {
  const text = `- item\n  \`\`\`${info}\n  ls\n  \`\`\`\n`
  expect(parseExamples({ path: 'a.md', text })).toMatchObject([{ kind: 'untested' }])
})

test('output must match exactly, except at an ellipsis', () => {
  expect('{"a":17}\nb\nc\n').toMatch(outputPattern('{"a":…}\n…\n'))
  expect('{"a":17}\nb\n').not.toMatch(outputPattern('{"a":…}\n'))
  expect('abc').not.toMatch(outputPattern('a.c\n'))
  expect('a').not.toMatch(outputPattern(''))
})

test('a link to a missing anchor is reported', () => {
  const target = { path: 'docs/b.md', text: '## One, `two`\n```sh\n# comment\n```\n' }
  const check = (text: string): string[] => brokenAnchors([{ path: 'a.md', text }, target])
  expect(check('# Top\n[a](docs/b.md#one-two) [b](#top) [c](https://example.org/#c)')).toEqual([])
  expect(check('[a](docs/b.md#comment) [b](#one-two)')).toHaveLength(2)
})
