import { useState } from 'preact/hooks'
import type { Identity } from '../../../base/protocol/inspection/api.ts'
import { KEY_BYTES_MAX } from '../../../base/protocol/limits.ts'
import { Button, Command, Search } from '../components/controls.tsx'
import { Detail, Notice } from '../components/layout.tsx'
import type { Subscription } from '../connection/connection.ts'
import { isAllowed, prefixesOf, useLoad, useSession } from '../connection/session.ts'
import { countKeys, storedPrefixes } from '../redis/reading.ts'
import { linkTo, type Parameters } from '../route.ts'
import { escapeBytes, toBase64url, unescapeBytes } from '../text/bytes.ts'
import { exportCommand } from '../text/export-command.ts'
import { Changes } from './changes.tsx'
import { Editor } from './editor.tsx'
import { KeyDetail } from './key-detail.tsx'
import { KeyList, ReadablePrefixes } from './key-list.tsx'
import { LayerNotice, literalPattern } from './layers.tsx'
import { BASE64URL, draftOf, findLayer } from './records.ts'

/** Cuts off what exceeds a key, because the node would refuse the whole stream. */
export const streamKey = (text: string): string =>
  toBase64url(unescapeBytes(text).slice(0, KEY_BYTES_MAX))

export function keysSubscription(
  { prefix = '', paused }: Parameters,
  identity?: Identity
): Subscription {
  const isLive = !paused && identity && isAllowed(identity, 'read', unescapeBytes(prefix))
  return { topics: isLive ? ['changes'] : [], query: { ...BASE64URL, prefix: streamKey(prefix) } }
}

export function KeysView({ parameters }: { parameters: Parameters }) {
  const { identity } = useSession()
  const [version, setVersion] = useState(0)
  const refresh = (): void => setVersion((previous) => previous + 1)
  const prefix = unescapeBytes(parameters.prefix ?? '')
  const { key, create } = parameters
  const mayList = isAllowed(identity, 'read', prefix)
  const { value: layer } = useLoad((api) => findLayer(api, prefix), [prefix, version])
  const onCreated = (created?: string): void => {
    location.replace(linkTo('keys', { ...parameters, create: '', key: created }))
    refresh()
  }
  return (
    <>
      <Header parameters={parameters} isReadOnly={Boolean(layer)} onRefresh={refresh} />
      {!mayList && (
        <Notice tone="locks">
          Your roles let you read only the prefixes that are listed here.
        </Notice>
      )}
      {layer && !key && <LayerNotice layer={layer} name={prefix} />}
      <RedisHint typed={parameters.prefix ?? ''} version={version} />
      <div class="split">
        {mayList ? <KeyList parameters={parameters} version={version} /> : <ReadablePrefixes />}
        <div class="stack">
          {create && (
            <Detail label="New key">
              <header>
                <h2>New key</h2>
              </header>
              <Editor id="" initial={() => draftOf(prefix)} onDone={onCreated} />
            </Detail>
          )}
          {!create && key && (
            <KeyDetail key={key} name={unescapeBytes(key)} version={version} onChange={refresh} />
          )}
          {!create && !key && <NoSelection parameters={parameters} />}
          {mayList && <Changes parameters={parameters} />}
        </div>
      </div>
    </>
  )
}

/** The list has no deleted keys, so this links to the key that the search names. */
function NoSelection({ parameters }: { parameters: Parameters }) {
  const { prefix } = parameters
  const command = prefix && exportCommand(unescapeBytes(prefix))
  return (
    <div class={prefix ? 'nothing' : 'nothing is-extra'}>
      <p>Select a key to see its value.</p>
      {prefix && (
        <p>
          For a deleted key, type its full name and{' '}
          <a href={linkTo('keys', { ...parameters, key: prefix })}>look for earlier values</a>.
        </p>
      )}
      {command && <p>To save all keys with this prefix in a file:</p>}
      {command && <Command text={command} />}
    </div>
  )
}

/** Redis keys are stored under a prefix, so a search for their names alone does not find them. */
function RedisHint({ typed, version }: { typed: string; version: number }) {
  const { identity } = useSession()
  const stored = storedPrefixes('0')[0] + unescapeBytes(typed)
  const maySearch =
    typed !== '' && stored.length <= KEY_BYTES_MAX && isAllowed(identity, 'read', stored)
  const { value, isLoading } = useLoad(
    async (api, signal) => maySearch && (await countKeys(api, stored, signal)).keys > 0,
    [stored, maySearch, version]
  )
  if (isLoading || !value) return null
  const match = `${escapeBytes(literalPattern(unescapeBytes(typed)))}*`
  return (
    <Notice tone="keys">
      Redis database 0 has keys with this prefix. <a href={linkTo('redis', { match })}>Show them</a>
    </Notice>
  )
}

function Header({
  parameters,
  isReadOnly,
  onRefresh
}: {
  parameters: Parameters
  isReadOnly: boolean
  onRefresh: () => void
}) {
  const { identity } = useSession()
  const { prefix = '', paused } = parameters
  const parent = prefix.slice(0, -1).replace(/[^:/]*$/, '')
  return (
    <header class="head">
      <h1>Keys</h1>
      <Search
        label="Keys that start with…"
        value={prefix}
        onValue={(text) => location.replace(linkTo('keys', { prefix: text, paused }))}
      >
        {prefix && <a href={linkTo('keys')}>All keys</a>}
        {parent && <a href={linkTo('keys', { prefix: parent })}>Up</a>}
      </Search>
      <Button onClick={onRefresh}>Refresh</Button>
      {prefixesOf(identity, 'write').length > 0 && !isReadOnly && (
        <Button
          kind="main"
          onClick={() => location.assign(linkTo('keys', { ...parameters, key: '', create: 1 }))}
        >
          New key
        </Button>
      )}
    </header>
  )
}
