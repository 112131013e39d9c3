import { expect, test } from 'vitest'
import { COMMANDS, GROUPS, SECTIONS } from '../../../src/cli/commands.ts'
import { buildProgram } from '../../../src/cli/program.ts'

const catalogue = { commands: COMMANDS, groups: GROUPS, sections: SECTIONS }
const program = buildProgram(catalogue, '0', async () => {})

/** The commands or flags below each heading. */
function termsByHeading(help: string): [string, string[]][] {
  return [...help.matchAll(/^(\w.*):\n((?: .*\n)+)/gm)].map(([, heading = '', items = '']) => [
    heading,
    items.match(/(?<=^ {2})[\w-]+/gm) ?? []
  ])
}

test('the main help lists every command once, and begins with those for a newcomer', () => {
  const help = program.helpInformation()
  const sections = termsByHeading(help)
  expect(sections[0]?.[1]).toEqual(['dev', 'start', 'status'])
  expect(sections.at(-1)).toEqual(['Settings', expect.arrayContaining(['--seed', '--config'])])
  const commands = sections.filter(([heading]) => heading.startsWith('Commands'))
  expect(commands.flatMap(([, names]) => names).sort()).toEqual(
    program.commands.map((command) => command.name()).sort()
  )
  expect(help).toMatch(/^ {2}cluster +inspect and change the cluster$/m)
})

test('the help of start begins with the settings of a production node', () => {
  const start = program.commands.find((command) => command.name() === 'start')
  const [first] = termsByHeading(start?.helpInformation() ?? '')
  expect(first).toEqual([
    'Settings of a production node',
    '--data --listen --seed --bootstrap --cluster-key-file --http --http-token-file'.split(' ')
  ])
})
