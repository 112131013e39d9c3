import { useLayoutEffect, useState } from 'preact/hooks'
import { linkTo } from '../route.ts'
import { Field, Form } from './controls.tsx'

/** Opens the store of tables or files that has the typed key prefix. */
export function StoreField({ view, store }: { view: 'tables' | 'files'; store: string }) {
  const [text, setText] = useState(store)
  useLayoutEffect(() => setText(store), [store])
  return (
    <Form class="inline" onSubmit={() => location.assign(linkTo(view, { store: text }))}>
      <Field label="Store" value={text} onValue={setText} />
    </Form>
  )
}
