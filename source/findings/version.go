package findings

// HintUntestedVersion reports a server whose version is newer than the newest one that is tested.
// It is no warning, because the operator may have no newer release of kafkasync to install.
func (l *List) HintUntestedVersion(id, product, version, newestTested string) {
	l.Hintf(id, "a new version can log or describe changes in ways that this release of kafkasync does not know",
		"upgrade kafkasync to a release that is tested with "+product+" "+version+"; until then, try your migrations on a staging server first",
		"the server is %s %s, but this release of kafkasync is tested only up to %[1]s %[3]s", product, version, newestTested)
}
