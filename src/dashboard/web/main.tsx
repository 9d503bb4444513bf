/** The entry point of the dashboard in the browser. */
import { render } from 'preact'

render(<h1>Skein</h1>, document.body)
