"""The commands on data, a module or folder for each family. `sets.basic` is a short example."""
