import { useState } from 'preact/hooks'
import { Field, Form } from './components/controls.tsx'
import { Problem } from './components/layout.tsx'
import type { ConnectionState } from './connection/connection.ts'

interface SignInProps {
  readonly state: ConnectionState
  readonly onToken: (token: string) => void
}

/** What the page shows until a node has accepted it. */
export function SignIn({ state: { status, problem }, onToken }: SignInProps) {
  const [text, setText] = useState('')
  const [wasEmpty, setWasEmpty] = useState(false)
  if (status === 'connecting') return null
  if (status !== 'signed-out') {
    return (
      <div class="sign-in">
        <h1>Waiting for the node</h1>
        <Problem message={problem} />
      </div>
    )
  }
  const token = text.trim().replace(/^Bearer +/i, '')
  const isValid = /^[!-~]*$/.test(token)
  const refusal = wasEmpty && token === '' ? 'enter a token' : problem
  return (
    <Form class="sign-in" onSubmit={() => (token === '' ? setWasEmpty(true) : onToken(token))}>
      <h1>Sign in</h1>
      <p>
        This node requires a token. Use one from <code>keymesh user add</code>, or the content of
        the node's <code>--http-token-file</code>.
      </p>
      <Field label="Token" type="password" value={text} onValue={setText} hasFocus />
      <Problem message={isValid ? refusal : 'a token has only ASCII characters and no spaces'} />
      <p class="actions">
        <button type="submit" class="main" disabled={!isValid}>
          Sign in
        </button>
        <span class="aside">The token is kept until you close this tab.</span>
      </p>
    </Form>
  )
}
