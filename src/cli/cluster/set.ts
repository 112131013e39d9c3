import type { ClusterSettings, ClusterView, SettingName } from '../../protocol/cluster-map.ts'
import { InvalidOptions } from '../../server/options.ts'
import { SETTING_BOUNDS } from '../../state/cluster.ts'
import { viewOf } from '../connection.ts'
import { type Answer, type ClientCall, EXIT } from '../result.ts'
import { table } from '../table.ts'
import { durationMs, sizeBytes, sizeText, timeText } from '../units.ts'
import { change } from './change.ts'

interface Amount {
  /** For messages. */
  readonly looks: string
  /** Undefined: it is none. */
  readonly read: (text: string) => number | undefined
  readonly show: (amount: number) => string
}

const COUNT: Amount = {
  looks: 'a whole number',
  read: (text) => (/^\d{1,9}$/.test(text) ? Number(text) : undefined),
  show: String
}
const TIME: Amount = { looks: 'a time as in 90s, 5m or 1h30m', read: durationMs, show: timeText }
const RATE: Amount = { looks: 'a size as in 64KiB, 32MiB or 32MB', read: sizeBytes, show: sizeText }

/** By the names that the command has for them. */
const SETTINGS: Readonly<
  Record<string, { readonly setting: SettingName; readonly amount: Amount; readonly means: string }>
> = {
  replicas: { setting: 'replicas', amount: COUNT, means: 'of each partition' },
  'replace-after': {
    setting: 'replaceAfterMs',
    amount: TIME,
    means: 'replicas of a silent node are made anew'
  },
  moves: { setting: 'movesMax', amount: COUNT, means: 'partitions that move at a time' },
  'move-rate': {
    setting: 'moveBytesPerSecond',
    amount: RATE,
    means: 'a second, from each node, to bring replicas up'
  }
}

/** `keymesh cluster set`: without words it tells what is set. */
export async function set(call: ClientCall): Promise<Answer> {
  const [name, value] = call.words
  if (name === undefined) return listSettings(await viewOf(call.connection, call.signal))
  const settings = settingOf(name, value)
  const { view } = await change(call, () => ({ type: 'set', settings }))
  return listSettings(view)
}

/** Throws InvalidOptions. */
export function settingOf(name: string, value: string | undefined): Partial<ClusterSettings> {
  const found = SETTINGS[name]
  if (found === undefined) {
    throw new InvalidOptions(`NAME: must be one of ${Object.keys(SETTINGS).join(', ')}`)
  }
  const { setting, amount } = found
  const [least, most] = SETTING_BOUNDS[setting]
  const wanted = value === undefined ? undefined : amount.read(value)
  if (value !== undefined && wanted === undefined) {
    throw new InvalidOptions(`VALUE: ${name} is ${amount.looks}, not ${JSON.stringify(value)}`)
  }
  if (wanted === undefined || wanted < least || wanted > most) {
    throw new InvalidOptions(`VALUE: ${name} is from ${amount.show(least)} to ${amount.show(most)}`)
  }
  return { [setting]: wanted }
}

export function listSettings({ map }: ClusterView): Answer {
  const { settings } = map
  return {
    json: () => ({
      epoch: map.epoch,
      settings: { ...settings, clusterVersion: map.clusterVersion }
    }),
    plain: () =>
      table(
        [
          { head: 'SETTING', of: ([name]) => name },
          { head: 'VALUE', of: ([, { setting, amount }]) => amount.show(settings[setting]) },
          { head: 'MEANS', of: ([, { means }]) => means }
        ],
        Object.entries(SETTINGS)
      ),
    exitCode: EXIT.done
  }
}
