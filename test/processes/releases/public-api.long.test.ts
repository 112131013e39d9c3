import { readFileSync } from 'node:fs'
import { parse } from '@babel/parser'
import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox } from '../../support/processes/harness.ts'
import {
  type Build,
  CURRENT_BUILD,
  LATEST_RELEASE,
  releasedBuild
} from '../../support/processes/released.ts'

// Every public name of the latest release still exists. test/types checks the client's signatures.

const released = releasedBuild(LATEST_RELEASE)

test.skipIf(released === undefined).each([
  ['exports', exportsOf, ['. connect', './tables Table']],
  ['commands and flags', flagsOf, ['cluster upgrade --timeout']],
  ['routes and metrics', httpNamesOf, ['post /v1/txn', 'keymesh_transactions_running gauge']]
] as const)(
  'the released %s still exist',
  async (_, namesOf, examples) => {
    const [before, now] = await Promise.all([namesOf(released as Build), namesOf(CURRENT_BUILD)])
    expect(before).toEqual(expect.arrayContaining([...examples]))
    expect(before.filter((name) => !now.includes(name))).toEqual([])
  },
  300_000
)

/** The values and types of all entry points. */
function exportsOf({ module }: Build): string[] {
  const read = (file: string): string => readFileSync(new URL(module(`../${file}`)), 'utf8')
  const entries: Record<string, { types?: string }> = JSON.parse(read('package.json')).exports
  return Object.entries(entries).flatMap(([entry, { types }]) =>
    types === undefined ? [] : exportedNames(read(types)).map((name) => `${entry} ${name}`)
  )
}

function exportedNames(text: string): string[] {
  return parse(text, { sourceType: 'module', plugins: [['typescript', { dts: true }]] })
    .program.body.filter((node) => node.type === 'ExportNamedDeclaration')
    .flatMap(({ declaration, specifiers }) => [
      ...specifiers.map(({ exported }) => exported),
      ...(declaration?.type === 'VariableDeclaration'
        ? declaration.declarations
        : [declaration]
      ).map((one) => (one && 'id' in one ? one.id : undefined))
    ])
    .flatMap((id) => (id?.type === 'Identifier' ? [id.name] : []))
}

async function flagsOf(build: Build, command: readonly string[] = []): Promise<string[]> {
  const help = String((await runCommand([...command, '--help'], { program: build.program })).stdout)
  const flags = help.match(/(?<=^ {2}(?:-\w, )?)--?[\w-]+/gm) ?? []
  const names = flags.map((flag) => [...command, flag].join(' '))
  const subcommands = help.match(/^Commands.*:\n(?: .*\n)+/gm)?.join('') ?? ''
  for (const name of subcommands.match(/(?<=^ {2})(?!help\b)[\w-]+/gm) ?? [])
    names.push(...(await flagsOf(build, [...command, name])))
  return names
}

async function httpNamesOf({ programUrl: program }: Build): Promise<string[]> {
  await using sandbox = new NodeSandbox()
  const { urls } = await sandbox.cluster({ nodes: 1, partitions: 2, program }).start()
  const read = async (path: string): Promise<string> => (await fetch(urls[0] + path)).text()
  const paths: Record<string, object> = JSON.parse(await read('/openapi.json')).paths
  const routes = Object.entries(paths).flatMap(([path, methods]) =>
    Object.keys(methods).map((method) => `${method} ${path}`)
  )
  return [...routes, ...((await read('/metrics')).match(/(?<=^# TYPE ).+/gm) ?? [])]
}
