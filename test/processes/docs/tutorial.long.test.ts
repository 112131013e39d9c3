import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, test } from 'vitest'
import { freePorts } from '../../../cluster/ports.ts'
import { parseExamples } from '../../docs/examples.ts'
import { Consumer } from '../consumer.ts'
import { substitute, Terminal } from './terminal.ts'

// Follows docs/tutorial.md from top to bottom, with the packed package and three real nodes.

const PAGE = 'docs/tutorial.md'
const COMPILER_OPTIONS = {
  module: 'NodeNext',
  types: ['node'],
  strict: true,
  noEmit: true,
  allowImportingTsExtensions: true
}

function addressesOf(ports: readonly number[]): Record<string, string> {
  return {
    ...Object.fromEntries(ports.map((port, i) => [`:${7101 + i}`, `:${port}`])),
    // node.sh derives its ports from its argument.
    ':710$1': `:$(echo ${ports.join()} | cut -d, -f$1)`,
    ':810$1': ':0'
  }
}

test('the tutorial works as shown, and its programs compile', { timeout: 240_000 }, async () => {
  using consumer = new Consumer()
  await consumer.install()
  const ports = await freePorts(3)
  const addresses = addressesOf(ports)
  const environment = { KEYMESH_SEED: `127.0.0.1:${ports[0]}`, KEYMESH_WARM_UP: 'off' }
  await using terminal = new Terminal(addresses, { ...environment, KEYMESH_TIMEOUT: '60s' })
  const modules = join(consumer.directory, 'node_modules')
  mkdirSync(join(modules, '.bin'))
  symlinkSync(join(consumer.installed, 'bin/keymesh.js'), join(modules, '.bin/keymesh'))
  symlinkSync(modules, join(terminal.directory, 'node_modules'))

  const files: string[] = []
  for (const example of parseExamples({ path: PAGE, text: readFileSync(PAGE, 'utf8') })) {
    const [, name] = example.info.split(' file=')
    if (name === undefined) {
      await terminal.runExample(example)
    } else {
      const file = join(terminal.directory, name)
      writeFileSync(file, substitute(example.code, addresses))
      files.push(file)
    }
  }

  const imports = files.filter((file) => file.endsWith('.mts')).map((file) => `import '${file}'`)
  expect(imports).not.toEqual([])
  await consumer.compile('tutorial', imports.join('\n'), COMPILER_OPTIONS)
})
