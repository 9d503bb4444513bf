/** `npm run docs`: regenerates the reference pages that are derived from the code. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { HELP, parseCommandLine } from '../usage.ts'
import { buildApiPages } from './api-pages.ts'
import { ROOT, buildReferencePages } from './reference-pages.ts'
import { SLOT_PAGE, buildSlotPage } from './slot-page.ts'

const USAGE = `Usage: npm run docs

Generates docs/reference/cli.md and docs/reference/daemon.md from the output of --help, and the
tables in docs/reference/host-requirements.md from src/host/requirements/. Generates
docs/reference/api.md and docs/reference/openapi.json from the route declarations, and
${SLOT_PAGE} from the planner.

  -h, --help  Show this help
`

parseCommandLine(USAGE, { options: { help: HELP } })
const slotPage = [SLOT_PAGE, await buildSlotPage(ROOT)] as const
for (const [path, text] of [...(await buildReferencePages()), ...buildApiPages(ROOT), slotPage]) {
  writeFileSync(join(ROOT, path), text)
  process.stdout.write(`Wrote ${path}\n`)
}
