/** Arranges the top-level commands of `skein --help` by task. */

/** The commands of each section, in the order in which the help lists them. */
export const SECTIONS: Readonly<Record<string, string>> = {
  'Common commands': 'deploy status ps logs exec ui machine context',
  'Application commands': 'stack service secret config volume network bundle',
  'Monitoring and troubleshooting commands':
    'explain timeline stats events alert audit inspect port-forward trace doctor support-bundle',
  'Swarm commands': 'node swarm task info system daemon',
  'Security commands': 'policy trust identity',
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
