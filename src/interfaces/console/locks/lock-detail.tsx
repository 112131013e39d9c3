import { useState } from 'preact/hooks'
import type { ListedLock, LockParty } from '../../../base/protocol/inspection/api.ts'
import { Button, Field } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { Icon } from '../components/icon.tsx'
import { Detail, Facts, Notice, Problem } from '../components/layout.tsx'
import { Key, UserText } from '../components/user-text.tsx'
import { hasCode } from '../connection/api.ts'
import { isAllowed, useSession } from '../connection/session.ts'
import { BASE64URL } from '../keys/records.ts'
import {
  type ByteString,
  encodeText,
  escapeBytes,
  fromBase64url,
  toBase64url
} from '../text/bytes.ts'
import { count, duration, percent, plural } from '../text/format.ts'

export const ownerOf = ({ owner }: LockParty): string => owner || 'an unnamed client'

export function LockDetail({ name }: { name: ByteString }) {
  const { live, failures, identity } = useSession()
  // The dialog keeps the holders that it has shown, so that it never releases a later one.
  const [releasing, setReleasing] = useState<ListedLock>()
  const lock = live.lock?.locks.find(({ key }) => fromBase64url(key) === name)
  const holder = lock?.holders[0]
  const absence = live.lock?.missingPartitions
    ? 'The partition of this lock does not respond.'
    : 'Nobody holds this lock.'
  return (
    <Detail label="Lock">
      <header>
        <h2>
          <Key bytes={name} />
        </h2>
        {holder && isAllowed(identity, 'lock', name) && (
          <Button kind="danger" onClick={() => setReleasing(lock)}>
            Release…
          </Button>
        )}
      </header>
      <Problem message={failures.lock} />
      {live.lock && !lock && <Notice tone="unknown">{absence}</Notice>}
      {lock && holder && (
        <Facts
          facts={{
            Token: count(holder.token),
            TTL: duration(holder.ttl),
            'Expires in': duration(holder.expiresIn),
            ...(holder.limit !== undefined && {
              Semaphore: `${count(lock.holderCount)} of ${count(holder.limit)} in use`
            }),
            Waiting: count(lock.waiterCount),
            Partition: lock.partition
          }}
        />
      )}
      {lock && <Timeline lock={lock} />}
      {releasing && (
        <ReleaseDialog name={name} lock={releasing} onClose={() => setReleasing(undefined)} />
      )}
    </Detail>
  )
}

export function Traits({ party: { shared, limit, leasedKeys } }: { party: LockParty }) {
  const traits = [
    shared && (limit === undefined ? 'shared' : `limit ${count(limit)}`),
    leasedKeys !== undefined && plural(leasedKeys, 'leased key')
  ].filter(Boolean)
  return traits.length === 0 ? null : <small>{traits.join(', ')}</small>
}

function Timeline({ lock: { holders, queue } }: { lock: ListedLock }) {
  const { now } = useSession()
  const spanMs = Math.max(1_000, ...[...holders, ...queue].map(({ since }) => now - since))
  const row = (party: LockParty, place?: number) => (
    <li class={place === undefined ? 'is-holder' : ''}>
      <span class="place">{place ?? <Icon name="locks" />}</span>
      <span class="who">
        <UserText text={ownerOf(party)} /> <Traits party={party} />
      </span>
      <span class="track">
        <i style={{ width: percent((now - party.since) / spanMs) }} />
      </span>
      <span class="number">{duration(now - party.since)}</span>
    </li>
  )
  return (
    <div class="queue">
      <h3>Held by</h3>
      <ul aria-label="Holders">{holders.map((party) => row(party))}</ul>
      <h3>{queue.length > 0 ? 'Waiting, in order' : 'Nobody is waiting'}</h3>
      <ol aria-label="Queue">{queue.map((party, i) => row(party, i + 1))}</ol>
      {queue.some(({ shared, limit }) => shared && limit === undefined) && (
        <p class="aside">Adjacent shared waiters get the lock together.</p>
      )}
    </div>
  )
}

function ReleaseDialog({ name, lock, onClose }: Closable & { name: ByteString; lock: ListedLock }) {
  const { api, reloadLocks } = useSession()
  const { holders } = lock
  const [index, setIndex] = useState('0')
  const holder = holders[Number(index)]
  if (holder === undefined) return null
  const owner = <UserText text={ownerOf(holder)} />
  const query = { ...BASE64URL, token: holder.token }
  const release = () =>
    api
      .call(`/v1/locks/${toBase64url(name)}`, { method: 'DELETE', query })
      .then(reloadLocks, (cause) => {
        if (!hasCode(cause, 'lock_lost')) throw cause
        throw new Error('this holder no longer has the lock', { cause })
      })
  const choices = holders.map(
    (party, i) =>
      [`${i}`, `${escapeBytes(encodeText(ownerOf(party)))}, token ${party.token}`] as const
  )
  return (
    <Dialog
      title={
        <>
          Release <Key bytes={name} />, which {owner} holds?
        </>
      }
      confirm="Release the lock"
      isDangerous
      onConfirm={release}
      onClose={onClose}
    >
      {holders.length > 1 && (
        <Field label="Holder" choices={choices} value={index} onValue={setIndex} />
      )}
      <ul class="effects">
        <li>
          <UserText text={successionOf(lock)} />
        </li>
        {holder.leasedKeys !== undefined && (
          <li>This deletes {plural(holder.leasedKeys, 'leased key')}.</li>
        )}
        <li>Writes that are fenced with token {count(holder.token)} are refused from then on.</li>
        <li>
          This does not stop {owner}. Its other writes and its work outside KeyMesh go on until it
          notices.
        </li>
      </ul>
    </Dialog>
  )
}

function successionOf({ holderCount, queue: [next] }: ListedLock): string {
  if (holderCount > 1 && next?.limit !== undefined)
    return `The place passes to ${ownerOf(next)} at once.`
  if (holderCount > 1) return `The lock stays with ${plural(holderCount - 1, 'other holder')}.`
  return next === undefined
    ? 'The lock becomes free.'
    : `The lock passes to ${ownerOf(next)} at once.`
}
