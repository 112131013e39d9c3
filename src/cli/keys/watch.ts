import { parseMomentCursor } from '../../client/operations/moments/moment-cursor.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withClient } from '../connection.ts'
import { parseKey, parseKeyPart } from '../input.ts'
import { momentOption } from '../moment-option.ts'
import { printMessage, writeStdout } from '../output.ts'
import { type Invocation, STREAMED, type StreamedResult } from '../result.ts'
import { formatBatch, formatEvent } from './watch-output.ts'

// Without --until, both commands run until a signal arrives or standard output is closed.

export async function watch(invocation: Invocation): Promise<StreamedResult> {
  const { values, connection, signal } = invocation
  const options = parseOptions(invocation)
  if (options.from && parseMomentCursor(options.from))
    throw new InvalidOptions('--from needs the cursor of a watch; give this one with --since')
  const previous = values.get('previous') === true || values.has('since')
  const format = formatOf(invocation, previous)
  return await withClient(connection, signal, async (kv) => {
    const since = await momentOption(kv, invocation, 'since')
    for await (const event of kv.watch({ ...options, ...(since && { since }), previous })) {
      if (!(await writeStdout(formatEvent(event, format)))) break
    }
    return STREAMED
  })
}

export async function changes(invocation: Invocation): Promise<StreamedResult> {
  const { values, connection, signal } = invocation
  const options = parseOptions(invocation)
  if (options.from && !parseMomentCursor(options.from))
    throw new InvalidOptions('--from needs a cursor that begins with m1-; give a time with --since')
  if (values.has('until') && (options.initial || !(options.from || values.has('since'))))
    throw new InvalidOptions(
      '--until needs --since or --from, and cannot be combined with --initial'
    )
  const format = formatOf(invocation, true)
  return await withClient(connection, signal, async (kv) => {
    const since = await momentOption(kv, invocation, 'since')
    const until = await momentOption(kv, invocation, 'until')
    const moments = { ...(since && { from: since }), ...(until && { until }) }
    let reported = ''
    for await (const batch of kv.changes({ ...options, ...moments })) {
      const waitingFor = batch.type === 'progress' ? batch.waitingFor.join(', ') : ''
      if (waitingFor !== '' && waitingFor !== reported && !format.isJson)
        printMessage(`the feed waits for these partitions: ${waitingFor}; see "keymesh status"`)
      reported = waitingFor
      for (const text of formatBatch(batch, format)) if (!(await writeStdout(text))) return STREAMED
    }
    return STREAMED
  })
}

function formatOf({ values }: Invocation, hasTimes: boolean) {
  const isBase64url = values.get('base64url') === true
  return { isJson: values.get('json') === true, isBase64url, hasTimes }
}

function parseOptions(invocation: Invocation) {
  const { values, signal } = invocation
  const from = values.get('from') as string | undefined
  const initial = values.get('initial') === true
  if (values.has('since') && (from !== undefined || initial))
    throw new InvalidOptions('--since cannot be combined with --from or --initial')
  const target = parseTarget(invocation, values.get('base64url') === true)
  return { ...target, ...(from === undefined ? {} : { from }), initial, signal }
}

function parseTarget(
  { args, values }: Invocation,
  isBase64url: boolean
): { key: Uint8Array } | { prefix: Uint8Array } {
  const [name] = args
  const prefix = values.get('prefix') as string | undefined
  if ((name === undefined) === (prefix === undefined)) {
    throw new InvalidOptions('specify either KEY or --prefix; an empty prefix watches all keys')
  }
  if (name !== undefined) return { key: parseKey(name, isBase64url) }
  return { prefix: parseKeyPart('--prefix', prefix ?? '', isBase64url) }
}
