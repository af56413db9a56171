/**
 * The routes of stacks. Begin with `releases.ts`. Before it passes a release to the leader, it pins the images and asks
 * the nodes about their data, because the manager process can do neither.
 */
export {}
