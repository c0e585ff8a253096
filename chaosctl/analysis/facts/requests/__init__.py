"""Why a request was slow or failed: a fault in its way, an overloaded node, or an error of the program."""
