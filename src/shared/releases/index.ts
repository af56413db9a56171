/**
 * What the client and the managers both know about releases: the names of built images, the tokens of consent, and how
 * projects are told apart. See docs/design/releases.md.
 */
export {}
