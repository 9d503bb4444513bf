/** Builds the reference of the programs and kernel options that `skein doctor` checks. */
import { KERNEL_FEATURES } from '../../src/host/requirements/kernel-options.ts'
import { ALL_PROGRAMS, PACKAGE_MANAGERS } from '../../src/host/requirements/programs.ts'
import type { HostProgram } from '../../src/host/requirements/programs.ts'
import { code, codeBlock, joinBlocks, notice, table } from './markdown.ts'

const NEEDS: Readonly<Record<HostProgram['need'], string>> = {
  required: 'Required',
  containers: 'Required',
  recommended: 'Recommended',
  optional: 'Optional',
}

const INTRODUCTION = `This page lists the programs and kernel options that a node uses. [Hosts](hosts.md) covers the supported platforms and how to prepare a machine. To
check a machine against these tables, run this command on it:`

const PROGRAMS = `The single executable brings its own copy of the programs that are marked as carried. The Debian package and \`skein machine add\` install the
required and recommended ones that are missing. The last three columns name the packages.`

const BUGS =
  '`skein doctor` warns about a release that is below the minimum, or that has one of these bugs.'

const OPTIONS = `The stock kernels of general-purpose distributions have these options, but a board vendor's kernel may not. Each name has the prefix \`CONFIG_\`, and
an option may be built in or a module. A node that has neither of the two balancers balances connections in userspace.`

export function buildRequirementsPage(): string {
  return joinBlocks([
    '# Host requirements',
    notice('the checks of `skein doctor`'),
    INTRODUCTION,
    codeBlock('sudo skein doctor', 'sh'),
    '## Programs',
    PROGRAMS,
    programTable(),
    '## Known bugs',
    BUGS,
    bugTable(),
    '## Kernel options',
    OPTIONS,
    optionTable(),
  ])
}

function programTable(): string {
  const managers = PACKAGE_MANAGERS.map(([manager]) => manager)
  return table(
    ['Program', 'Need', 'Used for', 'Minimum', 'Carried', ...managers],
    ALL_PROGRAMS.map(({ name, need, purpose, minimum = '', carried, packages }) => [
      name,
      NEEDS[need],
      purpose,
      minimum,
      carried === undefined ? '' : 'Yes',
      ...managers.map((manager) => packages[manager]).map((text) => (text ? code(text) : '')),
    ]),
  )
}

function bugTable(): string {
  const rows = ALL_PROGRAMS.flatMap(({ name, bug }) => {
    if (bug === undefined) return []
    const backport = bug.backport ? `, and in ${bug.backport.distribution}'s package` : ''
    return [[name, bug.effect, `${bug.fixedIn}${backport}`]]
  })
  return table(['Program', 'Bug in earlier releases', 'Fixed in'], rows)
}

function optionTable(): string {
  return table(
    ['Used for', 'Need', 'Options'],
    KERNEL_FEATURES.map(({ purpose, isRequired, flags, modules }) => [
      purpose,
      isRequired ? NEEDS.required : NEEDS.optional,
      [...modules, ...flags].map(code).join(', '),
    ]),
  )
}
