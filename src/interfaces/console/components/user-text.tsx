import { displayTuple } from '../../../layers/tables/tuple-display.ts'
import { type ByteString, codeOf, decodeText, escapeBytes, HIDDEN, toArray } from '../text/bytes.ts'
import { formatJson } from '../text/json.ts'

const HIDDEN_IN_LINE = new RegExp(`(${HIDDEN.source}+)`, 'u')
const HIDDEN_IN_BLOCK = new RegExp(`((?:(?![\\n\\t])${HIDDEN.source})+)`, 'u')
const SHORT_KEY_LENGTH_MAX = 28
const KEY_END_LENGTH = 12

function reveal(text: string, hidden: RegExp) {
  return text
    .split(hidden)
    .map((part, i) =>
      i % 2 === 0 ? part : <span class="code-point">{[...part].map(codeOf).join(' ')}</span>
    )
}

/**
 * Shows text from users. Invisible characters appear as their codes and cannot reorder the page.
 */
export function UserText({ text }: { text: string }) {
  return <bdi dir="ltr">{reveal(text, HIDDEN_IN_LINE)}</bdi>
}

/** Like `UserText`, but keeps line breaks and tabs. */
export function UserLines({ text }: { text: string }) {
  return <>{reveal(text, HIDDEN_IN_BLOCK)}</>
}

export function Json({ text }: { text: string }) {
  const tokens = formatJson(text).map(({ kind, text: token }) =>
    kind === 'layout' ? (
      token
    ) : (
      <bdi dir="ltr" class={`json-${kind}`}>
        {reveal(token, HIDDEN_IN_BLOCK)}
      </bdi>
    )
  )
  return <>{tokens}</>
}

const textOfKey = (bytes: ByteString): string => displayTuple(toArray(bytes)) ?? decodeText(bytes)

export function Key({ bytes }: { bytes: ByteString }) {
  return (
    <span class="key">
      <UserText text={textOfKey(bytes)} />
    </span>
  )
}

/** Fits a key into one line. It is cut in the middle, because long keys differ at their ends. */
export function ShortKey({ bytes }: { bytes: ByteString }) {
  const characters = [...textOfKey(bytes)]
  const end = characters.slice(-KEY_END_LENGTH).join('')
  // The codes of a binary end would leave no room for the start.
  if (characters.length <= SHORT_KEY_LENGTH_MAX || HIDDEN.test(end)) return <Key bytes={bytes} />
  return (
    <span class="key is-long" title={escapeBytes(bytes)}>
      <UserText text={characters.slice(0, -KEY_END_LENGTH).join('')} />
      <UserText text={end} />
    </span>
  )
}
