/** Arranges the top-level commands for `skein --help` and `skein help commands`. */

/** The commands of `skein --help`, which must fit a terminal of 80 columns and 24 lines. */
export const EVERYDAY_COMMANDS =
  'deploy status ps logs exec explain timeline ui stack service secret node machine context'

/** The commands of each section, in the order in which `skein help commands` lists them. */
export const SECTIONS: Readonly<Record<string, string>> = {
  'Application commands': 'deploy ps logs exec stack service secret config volume network bundle',
  'Monitoring and troubleshooting commands':
    'status ui explain timeline stats events alert audit inspect debug port-forward trace doctor support-bundle',
  'Swarm commands': 'machine context node swarm task info system daemon',
  'Security commands': 'key policy trust identity',
  'Image commands':
    'build image images pull push tag save load import rmi login logout registry builder',
  'Container commands': 'run cp attach start stop restart kill wait rm',
}

/** Holds every command that no section names, so that a new one needs no entry above. */
const LAST_SECTION = 'Other commands'

/** Descriptions by the name of the command. */
export type Summaries = ReadonlyMap<string, string>

/** Returns the sections by their headings. Each command is in exactly one of them. */
export function inSections(commands: Summaries): ReadonlyMap<string, Summaries> {
  const remaining = new Map(commands)
  const take = (name: string): (readonly [string, string])[] => {
    const short = remaining.get(name)
    remaining.delete(name)
    return short === undefined ? [] : [[name, short]]
  }
  const sections = Object.entries(SECTIONS).map(
    ([heading, names]) => [heading, new Map(names.split(' ').flatMap(take))] as const,
  )
  return new Map([...sections, [LAST_SECTION, remaining]])
}
