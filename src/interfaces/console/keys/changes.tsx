import { Button } from '../components/controls.tsx'
import { Problem, Section, Time } from '../components/layout.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { linkTo, type Parameters } from '../route.ts'
import { escapeBytes, fromBase64url } from '../text/bytes.ts'
import { count, size } from '../text/format.ts'

export function Changes({ parameters }: { parameters: Parameters }) {
  const { changes, skippedChanges, failures } = useSession()
  const { paused, prefix } = parameters
  const toggle = (): void =>
    location.replace(linkTo('keys', { ...parameters, paused: paused ? '' : 1 }))
  const scope = prefix ? 'under this prefix' : 'of all keys'
  const note = skippedChanges > 0 ? `${scope}; ${count(skippedChanges)} not shown` : scope
  return (
    <Section
      title="Live changes"
      note={note}
      action={<Button onClick={toggle}>{paused ? 'Resume' : 'Pause'}</Button>}
    >
      <Problem message={failures.changes} />
      {!paused && changes.length === 0 && <p class="aside">Waiting for a change…</p>}
      <table class="list tail">
        <tbody>
          {changes.map((change) => {
            const key = fromBase64url(change.key)
            return (
              <tr key={`${change.revision} ${key}`}>
                <td>
                  <Time time={change.time} />
                </td>
                <td class={`is-${change.type}`}>{change.type}</td>
                <th scope="row">
                  <a href={linkTo('keys', { ...parameters, key: escapeBytes(key) })}>
                    <ShortKey bytes={key} />
                  </a>
                </th>
                <td class="number">{change.type === 'put' && size(change.size)}</td>
              </tr>
            )
          })}
        </tbody>
      </table>
    </Section>
  )
}
