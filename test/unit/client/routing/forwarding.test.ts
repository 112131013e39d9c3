import { expect, test } from 'vitest'
import { RelayPicker } from '../../../../src/client/routing/forwarding.ts'
import { Simulator } from '../../../../src/testing/simulation/simulator.ts'

const RELAYS = ['a', 'b', 'c']

test.each([1, 2, 3, 12])('each relay is tried once if %i requests fail together', (requests) => {
  const picker = new RelayPicker(new Simulator('relays').random, false)
  for (const relay of RELAYS) picker.onLinkUp(relay)
  const rounds = RELAYS.map(() => {
    const relay = picker.relayFor('far', 0) ?? 'none'
    const verdicts = Array.from({ length: requests }, () => picker.onMiss('far', relay, 0))
    return { relay, haveAllFailed: verdicts.includes(true) }
  })
  expect(rounds.map(({ relay }) => relay).sort()).toEqual(RELAYS)
  expect(rounds.map(({ haveAllFailed }) => haveAllFailed)).toEqual([false, false, true])
})
