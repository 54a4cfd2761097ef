"""A node's life, in a server or a program: founding, joining, rejoining, healing and stopping."""
