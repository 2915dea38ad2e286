package compact

// The test of the listing needs real batches, and steptest imports this package.

const MaxListedFiles = maxListedFiles

var AddGroups = addGroups
