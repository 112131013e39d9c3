import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { dirname, join, resolve } from 'node:path'
import { expect, test } from 'vitest'
import { freePortRange } from '../../../cluster/ports.ts'
import { type Example, parseExamples } from '../../docs/examples.ts'
import { READY_MS_MAX } from '../../support/processes/harness.ts'
import { button, expectText, useBrowser } from '../console/console-page.ts'
import { Consumer } from '../consumer.ts'
import { substitute, Terminal } from './terminal.ts'

// Follows docs/tutorial.md from top to bottom, with the packed package, three real nodes and
// Chromium.

const PAGE = 'docs/tutorial.md'
const TEXT = readFileSync(PAGE, 'utf8')
const PORTS = [7101, 7102, 7103, 8101, 8102, 8103, 8000]
const START = 'npx keymesh dev --nodes 3'
const COMPILER_OPTIONS = {
  module: 'NodeNext',
  jsx: 'react-jsx',
  types: ['node'],
  strict: true,
  noEmit: true,
  allowImportingTsExtensions: true
}

const openPage = useBrowser()

/** Links what the tutorial's npm commands would install. */
function install(consumer: Consumer, { directory }: Terminal): void {
  const modules = join(consumer.directory, 'node_modules')
  for (const name of ['react', 'react-dom'])
    symlinkSync(resolve('node_modules', name), join(modules, name))
  symlinkSync(modules, join(directory, 'node_modules'))
  symlinkSync(resolve('node_modules/.bin/esbuild'), join(directory, 'bin/esbuild'))
  writeFileSync(join(directory, 'package.json'), '{ "type": "module" }')
}

function withPids(example: Example, cluster: Terminal): Example {
  const pidOf = (placeholder: string, node: string) =>
    new RegExp(`node ${node} .* pid (\\d+)`).exec(cluster.output)?.[1] ?? placeholder
  return { ...example, code: example.code.replace(/PID(\d)/g, pidOf) }
}

/** Goes through the table of the last step. */
async function tryPage(url: string, cluster: Terminal): Promise<void> {
  await expect.poll(async () => (await fetch(url)).status).toBe(200)
  const windows = [await openPage(url), await openPage(url)] as const
  const expectAfter = async (action: string) => {
    const heading = TEXT.split(`| ${action} | \``)[1]?.split('`')[0]
    expect(heading, action).toBeDefined()
    for (const page of windows) await expectText(page.getByRole('heading'), `${heading}`)
  }
  await expectAfter('open them')
  await button(windows[0], '7').click()
  await expectAfter('click a seat in one')
  expect(await button(windows[1], '7').isDisabled()).toBe(true)
  await cluster.stop()
  await expectAfter('stop the cluster with Ctrl-C')
  await cluster.run(START)
  await expectAfter('start it again')
}

test('the tutorial works as shown, and its programs compile', { timeout: 300_000 }, async () => {
  using consumer = new Consumer()
  await consumer.install()
  const first = await freePortRange(PORTS.length)
  const addresses = Object.fromEntries(PORTS.map((port, i) => [`:${port}`, `:${first + i}`]))
  const addressOf = (port: number) => `127.0.0.1${addresses[`:${port}`]}`
  await using cluster = new Terminal(
    { ' dev ': ` dev --listen ${addressOf(7101)} --http ${addressOf(8101)} ` },
    { KEYMESH_WARM_UP: 'off' }
  )
  await using terminal = new Terminal(
    // Without this flag, esbuild exits when its standard input is closed.
    { ...addresses, 'npx esbuild': 'esbuild --watch=forever' },
    { KEYMESH_SEED: addressOf(7101), KEYMESH_TIMEOUT: '60s' }
  )
  install(consumer, terminal)

  const imports: string[] = []
  for (const example of parseExamples({ path: PAGE, text: TEXT })) {
    const [language, name] = example.info.split(' file=')
    if (name !== undefined) {
      const file = join(terminal.directory, name)
      mkdirSync(dirname(file), { recursive: true })
      writeFileSync(file, substitute(example.code, addresses))
      if (language !== 'html') imports.push(`import '${file}'`)
    } else if (example.code.includes(START)) {
      await cluster.stop()
      await cluster.runExample(example)
      await expect.poll(() => cluster.output, { timeout: READY_MS_MAX }).toContain('are running')
    } else {
      await terminal.runExample(withPids(example, cluster))
    }
  }
  await tryPage(`http://${addressOf(8000)}`, cluster)

  expect(imports).not.toEqual([])
  await consumer.compile('tutorial', imports.join('\n'), COMPILER_OPTIONS)
})
