import { execFile } from 'node:child_process'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify, stripVTControlCharacters } from 'node:util'
import { afterAll, assert, beforeAll, describe, expect, test } from 'vitest'
import { waitForLeaders } from '../../../cluster/nodes.ts'
import { outputPattern, parseExamples } from '../../docs/examples.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { substitute } from '../docs/terminal.ts'
import { installPacked } from '../install.ts'

// Runs the first example of the README and of each layer's page in a new project outside the
// checkout. npm installs the package there, so a dependency that is declared only for development
// fails the test.

const PAGES = ['simulation', 'tables', 'files', 'mqtt']
/** What the examples import besides KeyMesh. */
const PACKAGES = ['zod', 'aedes', 'mqtt']
const INSTALL_MS_MAX = 180_000

const run = promisify(execFile)
const sandbox = new NodeSandbox()
const project = sandbox.directory

beforeAll(async () => {
  const { devDependencies } = JSON.parse(readFileSync('package.json', 'utf8'))
  const others = PACKAGES.map((name) => `${name}@${devDependencies[name]}`)
  await run('npm', ['init', '-y'], { cwd: project })
  await installPacked(project, others)
}, INSTALL_MS_MAX)
afterAll(() => sandbox[Symbol.asyncDispose]())

function toCommonJs(code: string): string {
  const body = code.replace(/^import (.+) from ('.+')$/gm, 'const $1 = require($2);')
  return `async function main() {\n${body}}\nmain()\n`
}

async function startNode(name: string): Promise<string> {
  const node = sandbox.start(name, ['--bootstrap', '--partitions', '4'])
  await waitForLeaders(await node.ready(READY_MS_MAX), READY_MS_MAX)
  return `127.0.0.1:${(await node.listening()).split('/')[4]}`
}

/** Saves the page's first program in the file that `args` end with, and runs Node.js with them. */
async function runExample(path: string, seed: string, args: readonly string[]): Promise<void> {
  const examples = parseExamples({ path, text: readFileSync(path, 'utf8') })
  const example = examples.find(({ kind }) => kind === 'program')
  assert(example?.output, `${path} has no program with output`)
  const code = substitute(example.code, { '127.0.0.1:7101': seed })
  const file = join(project, args.at(-1) ?? '')
  writeFileSync(file, file.endsWith('.cjs') ? toCommonJs(code) : code)
  const { stdout } = await run(process.execPath, args, { cwd: project, timeout: 90_000 })
  expect(stripVTControlCharacters(stdout)).toMatch(outputPattern(example.output))
}

test('the example of the README runs with the command that it gives', async () => {
  const args = /`node ([^`]+)`/.exec(readFileSync('README.md', 'utf8'))?.[1]?.split(' ')
  assert(args, 'README.md does not say how to run its example')
  await runExample('README.md', await startNode('readme'), args)
})

describe.each(['mjs', 'cjs'])('in a file with the extension %s', (extension) => {
  let seed = ''
  beforeAll(async () => {
    seed = await startNode(extension)
  })

  test.each(PAGES)('the example of docs/%s.md works as shown', async (page) => {
    await runExample(`docs/${page}.md`, seed, [`${page}.${extension}`])
  })
})
