/** The entry point of the dashboard in the browser. */
import { render } from 'preact'
import './styles/theme.css'
import './styles/elements.css'
import './styles/components.css'
import { escapeControlCharacters } from './printable-nodes.ts'
import { App } from './shell/app.tsx'

escapeControlCharacters()
render(<App />, document.body)
