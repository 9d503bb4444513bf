/** `npm run docs`: regenerates the reference pages that are derived from the code. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { HELP, parseCommandLine } from '../usage.ts'
import { buildApiPages } from './api-pages.ts'
import { ROOT, buildReferencePages } from './reference-pages.ts'
import { SLOT_PAGE, buildSlotPage } from './slot-page.ts'

const USAGE = `Usage: npm run docs

Generates these files in docs/reference/:

  cli.md, daemon.md      from the output of --help
  api.md, openapi.json   from the route declarations
  labels.md              from the tables behind "skein help labels"
  problems.md            from the comments on the problem kinds
  limits.md              from the constants whose comments have a @limit tag
  metrics.md             from the collectors
  host-requirements.md   from src/host/requirements/
  slot-decisions.md      from the planner

  -h, --help  Show this help
`

parseCommandLine(USAGE, { options: { help: HELP } })
const slotPage = [SLOT_PAGE, await buildSlotPage(ROOT)] as const
for (const [path, text] of [...(await buildReferencePages()), ...buildApiPages(ROOT), slotPage]) {
  writeFileSync(join(ROOT, path), text)
  process.stdout.write(`Wrote ${path}\n`)
}
