import { expect, test } from 'vitest'
import { runCommand } from '../../support/processes/command.ts'
import { NodeSandbox, READY_MS_MAX } from '../../support/processes/harness.ts'
import { expectAccessible, expectText, link, region, useBrowser } from './console-page.ts'

const open = useBrowser()

test('a critical zone and a stuck removal have reasons and remedies', async () => {
  await using sandbox = new NodeSandbox()
  const first = sandbox.start('a1', ['--zone', 'a', '--bootstrap', '--expect', '4'])
  const seed = await first.listening()
  const join = (name: string) => sandbox.start(name, ['--zone', name.charAt(0), '--seed', seed])
  const [other, dead, removed] = [join('a2'), join('b1'), join('b2')]
  const [url, deadUrl = ''] = await Promise.all(
    [first, dead, other, removed].map((node) => node.ready(READY_MS_MAX))
  )
  const page = await open(`${url}/ui/`)
  const main = page.getByRole('main')
  await expectText(main, /but the loss of zone . would stop \d+ partitions.* three zones have some/)
  await link(page, 'See the nodes').click()
  dead.kill('SIGKILL')
  await dead.exited()
  const remove = ['cluster', 'remove', (await removed.listening()).slice(-8), '--timeout', '60s']
  expect(await runCommand([...remove, '--seed', seed])).toMatchObject({ code: 0 })
  await expectText(main, `moves wait because node ${new URL(deadUrl).host} is down. Start it`)
  await expectText(region(page, 'Moving replicas'), /\d+ moves and [^,]+ to go/)
  await expectAccessible(page)
})
