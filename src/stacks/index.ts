/**
 * essaimd's side of stacks: the work that needs files, images or other nodes. `src/manager/stacks` decides.
 *
 * `file-trees/` carries a project's files to the nodes, `images/` builds and distributes the images of releases, and
 * `git/` turns commits into releases.
 */
export {}
