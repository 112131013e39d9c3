import type { Layer } from '../../../base/protocol/inspection/api.ts'
import { Notice } from '../components/layout.tsx'
import { UserText } from '../components/user-text.tsx'
import { linkTo } from '../route.ts'
import { type ByteString, decodeText, encodeText, escapeBytes } from '../text/bytes.ts'

/** Says that raw keys are read-only, and leads to the view that shows what they store. */
export function LayerNotice({ layer, name }: { layer: Layer; name: ByteString }) {
  const target = targetOf(layer, name.slice(encodeText(layer.prefix).length))
  return (
    <Notice tone="locks">
      The keys under{' '}
      <code>
        <UserText text={layer.prefix} />
      </code>{' '}
      belong to {layer.name === 'redis' ? 'Redis' : <code>keymesh/{layer.name}</code>}, and are
      read-only here. {target && <a href={target.href}>{target.label}</a>}
    </Notice>
  )
}

/** `rest` is the key without the layer's prefix. */
function targetOf({ name, prefix }: Layer, rest: ByteString) {
  if (name === 'tables') {
    const table = /^(?:c\/(.+)|[irv]\/([^/]+)\/)/s.exec(rest)?.slice(1).join('') ?? ''
    const href = linkTo('tables', { store: prefix, table: decodeText(table) })
    return { href, label: table ? 'Show the table' : 'Show the tables' }
  }
  if (name === 'files') {
    const path = rest.startsWith('m/') ? decodeText(rest.slice(2)) : ''
    const folder = path.replace(/[^/]*$/, '')
    const file = path === folder ? '' : path
    const href = linkTo('files', { store: prefix, path: folder, file })
    return { href, label: file ? 'Show the file' : 'Show the files' }
  }
  if (name === 'queue') {
    const [, namespace, queue] = /^(.*)queue\/\{([^{}]+)\}\/$/s.exec(prefix) ?? []
    const list = rest.startsWith('dead/') ? 'dead' : ''
    return { href: linkTo('queues', { prefix: namespace, queue, list }), label: 'Show the jobs' }
  }
  const database = name === 'redis' ? /\d+/.exec(prefix)?.[0] : undefined
  if (database === undefined) return undefined
  const match = rest && `${escapeBytes(literalPattern(rest))}*`
  return { href: linkTo('redis', { database, match }), label: `Show database ${database}` }
}

/** The glob pattern that matches only `key`. */
export const literalPattern = (key: ByteString): ByteString => key.replace(/[*?[\\]/g, '\\$&')
