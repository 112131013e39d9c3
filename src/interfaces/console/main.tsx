import { render } from 'preact'
import { App } from './app.tsx'
import { Connection } from './connection/connection.ts'
import { drafts } from './keys/records.ts'
import { readPreference } from './preferences.ts'

const home = location.origin + location.pathname.replace(/\/ui\/$/, '')
const connection = new Connection(home, readPreference('token'))

document.documentElement.dataset.theme = readPreference('theme')
addEventListener('beforeunload', (event) => {
  if (drafts.size > 0) event.preventDefault()
})
render(<App connection={connection} />, document.getElementById('console') ?? document.body)
