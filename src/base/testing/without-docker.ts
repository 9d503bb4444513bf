/**
 * Keeps `skein deploy` from building with this machine's Docker, by naming a docker CLI that does
 * not exist. A test that has started a Docker of its own overrides the variable.
 */
export const WITHOUT_DOCKER = { SKEIN_DOCKER: '/nonexistent/docker' } as const
