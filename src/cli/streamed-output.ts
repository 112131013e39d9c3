import { OutputError, writeStdout } from './output.ts'
import { STREAMED, type StreamedResult, toCommandFailure } from './result.ts'

export interface ListFormat<T> {
  readonly isJson: boolean
  readonly header: string
  item(item: T, isFirst: boolean): string
  readonly footer: string
}

/**
 * Output is written in chunks of this size. No further items are read while a chunk is being
 * written.
 */
export const CHUNK_CHARACTERS = 64 * 1024

/** One JSON object, whose field `name` is the array of items. */
export function jsonList<T>(name: string, format: (item: T) => string): ListFormat<T> {
  const item = (one: T, isFirst: boolean): string => (isFirst ? '' : ',') + format(one)
  return { isJson: true, header: `{"${name}":[`, item, footer: ']}\n' }
}

export function lines<T>(format: (item: T) => string): ListFormat<T> {
  return { isJson: false, header: '', item: (one) => `${format(one)}\n`, footer: '' }
}

/** Prints items as they arrive. */
export async function printItems<T>(
  items: AsyncIterable<T> | Iterable<T>,
  format: ListFormat<T>
): Promise<StreamedResult> {
  let text = format.header
  let isFirst = true
  try {
    for await (const item of items) {
      text += format.item(item, isFirst)
      isFirst = false
      if (text.length < CHUNK_CHARACTERS) continue
      const chunk = text
      text = ''
      if (!(await writeStdout(chunk))) return STREAMED
    }
  } catch (error) {
    const failure = error instanceof OutputError || isFirst ? undefined : toCommandFailure(error)
    if (format.isJson && failure !== undefined) {
      // Part of the JSON document may be printed already, so the error becomes its last field.
      await writeStdout(`${text}],${JSON.stringify(failure.json).slice(1)}\n`)
      return { type: 'streamed', exitCode: failure.exitCode }
    }
    if (!isFirst && !(error instanceof OutputError)) await writeStdout(text)
    throw error
  }
  await writeStdout(text + format.footer)
  return STREAMED
}
