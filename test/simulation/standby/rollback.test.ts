import { expect, test } from 'vitest'
import { follow } from '../../../src/layers/standby/follow.ts'
import { switchRoles } from '../../../src/layers/standby/switch-roles.ts'
import { imagesOf } from '../copy/sites.ts'
import { startPair } from './fixture.ts'

const UNCHECKED = { checksInvariants: false }

/** The new writes take more revisions than the lost one, and fewer bytes of history or more. */
test.each([
  ['has stopped', 1],
  ['runs', 1],
  ['runs', 700]
])('a copier that %s refuses a source on old disks: values of %i bytes', async (state, bytes) => {
  const { east, world, source, target, run } = await startPair('old disks', {}, UNCHECKED)
  const stop = new AbortController()
  const outcomeOf = (work: Promise<unknown>): Promise<string> => work.then(String, String)
  const running = outcomeOf(follow({ ...east.connect(), signal: stop.signal }, target))
  const copy = async (value: string): Promise<void> => {
    await run(source.kv.put('key', value))
    while ((await run(target.kv.get('key'))) !== value);
    await world.run(1_000)
  }
  await copy('old')
  const rollBack = imagesOf(east.cluster, source.kv.runtime)
  const lost = 'x'.repeat(1_000)
  await copy(lost)
  if (state !== 'runs') stop.abort()
  east.cluster.network.setFirewall('operator2', ['node1'])
  await run(rollBack())
  for (let i = 0; i < 9; i++) await run(source.kv.put('key', `${i}`.repeat(bytes)))
  east.cluster.network.setFirewall('operator2', [])

  const ended = state === 'runs' ? running : outcomeOf(follow(source, target))
  expect(await run(ended)).toContain('older copies')
  expect(await run(outcomeOf(switchRoles(source, target)))).toContain('older copies')
  expect(await run(target.kv.get('key'))).toBe(lost)
})
