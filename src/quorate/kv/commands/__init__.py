"""The commands on data, one module or folder for each family. `sets` is a short example."""
