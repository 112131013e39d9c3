import { expect, test } from 'vitest'
import { utf8 } from '../../../../src/base/protocol/bytes.ts'
import { KeyChains, type Link } from '../../../../src/client/operations/order/key-chains.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

/** The first two have the same hash. */
const NAMES = ['costarring', 'liquid', ...Array.from({ length: 100 }, (_, i) => `key${i}`)]

test('each link follows the last earlier one of its key that was not removed', () => {
  const { random } = new Simulator('chains')
  const chains = new KeyChains<number>()
  const live: { name: string; link: Link<number> }[] = []
  for (let owner = 0; owner < 3_000; owner++) {
    const name = NAMES[random.below(owner % 2 === 0 ? 2 : NAMES.length)] as string
    const link = chains.append(owner, utf8(name), undefined) as Link<number>
    expect(link.previous?.owner).toBe(live.findLast((one) => one.name === name)?.link.owner)
    expect(chains.append(owner, utf8(name), link)).toBe(link)
    live.push({ name, link })
    while (live.length > random.below(2_000))
      for (const one of live.splice(random.below(live.length), 1)) chains.remove(one.link)
  }
})
